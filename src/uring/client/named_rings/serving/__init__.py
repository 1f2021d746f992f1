"""Lets the program use a vnode only while this worker owns it.

Start with ``blocks.py``, which admits or refuses a ``serving`` block.  ``gates.py`` counts the open
ones.
"""
