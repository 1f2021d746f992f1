"""What a worker stores about itself: its identity, its joins, and a mark for each vnode.

Start with ``directory.py``.
"""
