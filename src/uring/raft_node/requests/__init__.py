"""The writes and reads of clients, from their arrival at a node to their answer.

Start with ``command_batches.py`` for writes, and with ``queries.py`` for reads.
``availability.py`` decides whether the node's state is recent enough for either.
"""
