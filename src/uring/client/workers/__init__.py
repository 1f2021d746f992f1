"""What the workers of all features share.

Start with ``port.py``, on which the workers of rings and routers accept each other once they have
passed ``handshake.py``.  They then talk through ``channel.py``.
"""
