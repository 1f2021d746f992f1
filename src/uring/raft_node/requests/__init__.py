"""The path of clients' writes and reads through a node, from arrival to response.

Start with ``command_batches.py`` for writes, and with ``queries.py`` for reads.
``availability.py`` decides whether the node's state is recent enough to serve either.
"""
