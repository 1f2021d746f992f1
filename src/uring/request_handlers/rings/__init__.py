"""Requests for the ring "mring", and for the named rings of ``client.ring``.

Start with ``mring.py`` or ``named_rings.py``.
"""
