"""A worker's stored state: its identity, its joins, and a mark for each vnode.

Start with ``directory.py``.
"""
