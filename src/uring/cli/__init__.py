"""The command line client: ``uring get beep``, ``uring members``, ``uring ring`` ...

Start with ``main.py``, which lists the commands and the file of each.
"""
