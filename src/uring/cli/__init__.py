"""The ``uring`` command line client: ``uring get``, ``uring members``, ``uring ring`` and so on.

Start with ``main.py``, which lists the commands.  Each command has its own module in ``commands/``.
The other modules and packages are helpers for those commands.
"""
