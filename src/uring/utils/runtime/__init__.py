"""Input and output for the client, the command line and the engine for etcd, in any event loop.

Start with ``base.py``, the interface of an event loop.  ``twisted.py``, ``asyncio.py`` and
``threaded.py`` implement it, and each imports only its own framework.  ``thread_pool.py`` reuses
threads.

``network.py`` has the interfaces of connections.  ``connector.py`` opens them, ``tls_stream.py``
encrypts them, and ``http.py`` sends requests over them, all in the same way for each loop.
"""
