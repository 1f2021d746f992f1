"""One module per command or command group, named after the command.

Start with ``get.py``, a typical example.  Names that clash with a Python keyword or builtin have a
trailing underscore.
"""
