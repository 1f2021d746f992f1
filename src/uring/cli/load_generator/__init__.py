"""The load generator of ``uring bench``, and of the comparisons in the folder ``bench``.

Start with ``generator.py``.  It sends requests over connections (``connection.py``), such as
WebSockets (``websocket.py``), and collects their response times (``latencies.py``).
"""
