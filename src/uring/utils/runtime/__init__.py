"""I/O that works in any event loop, for the client, the command line and the etcd engine.

Start with ``base.py``, which defines the event loop interface, called a *runtime*.  ``twisted.py``,
``asyncio.py`` and ``threaded.py`` implement it, and each imports only its own framework.
``thread_pool.py`` reuses threads.  ``twisted_cancellation.py`` and ``twisted_shutdown.py`` make
work stop as reliably under Twisted as under asyncio, and ``twisted_exit.py`` sets the exit code.

``network.py`` defines the connection interfaces.  ``connector.py`` opens connections, and
``listener.py`` accepts them.  ``tls_stream.py`` encrypts them, and ``http.py`` sends requests over
them.  These work the same way in every runtime.  ``frames.py`` splits a stream into messages.
"""
