"""The load generator for ``uring bench`` and for the benchmarks in ``bench/``.

Start with ``generator.py``, which sends requests and records their latencies.  ``connection.py``
defines the connection interface, and ``websocket.py`` implements it.
"""
