"""The witness: a small second process that ends the leases of a program as soon as it has died.

Start with ``program.py``, which is that process.  ``launcher.py`` starts it from a client.  The
program imports this package, which must therefore import nothing.
"""
