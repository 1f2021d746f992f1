"""General-purpose code that knows nothing about keys, jobs or Raft.

Start with ``runtime``, which provides event loops, connections and TLS.  ``inputs`` parses files,
durations and sizes, and ``reactor`` extends Twisted's reactor for the server.

The client wheel includes only some of these packages, so this module must not import them.
"""
