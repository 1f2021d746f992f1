"""The interface between the client and an event loop, and its three implementations.

Start with ``base.py``, the protocol against which the rest of the client is written.
``twisted.py``, ``asyncio.py`` and ``threaded.py`` implement it, and each imports only its own
framework.
"""
