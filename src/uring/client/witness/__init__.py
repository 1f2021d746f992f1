"""The witness: a small helper process that revokes a program's leases as soon as the program dies.

Start with ``program.py``, which is the helper itself.  ``launcher.py`` starts the helper from a
client.  This file must not import anything, because the helper imports it and has to stay small.
"""
