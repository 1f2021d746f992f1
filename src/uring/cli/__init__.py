"""The command line client: ``uring get beep``, ``uring members``, ``uring ring`` ...

Start with ``main.py``, which lists the commands.  Each has its file in ``commands/``.  The other
modules and packages are their helpers.
"""
