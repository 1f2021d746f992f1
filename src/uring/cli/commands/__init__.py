"""One module for each command or group, named as the user types it.

Start with ``get.py``, a typical one.  A name that Python reserves ends with an underscore.
"""
