"""Drills for both routers with three nodes and a round-robin nginx: ``tox -e routers``.

- ``conformance``: ``tests/integrations/asgi/conformance`` in all eight setups.
- ``rooms``: python-socketio and pycrdt-websocket, while two workers become four and the leader is
  killed.  No room may split, no socket may close and no request may fail.
- ``restart``: a rolling restart under load.  Counters are saved only at a lifespan's end.
- ``kill``, ``pause``: a worker is killed, or paused beyond its lease.
- ``outage``: all nodes are paused for half of ``ttl``.
- ``workers``: ``uvicorn --workers 3``.
- ``upload``, ``sockets``, ``churn``: 1 GB through another worker, 5,000 keys with 2,000 open
  sockets, and the memory over 100,000 short-lived keys.

For ``RingRouter``, with one SQLite file for each key, and mostly a LevelDB that stays open:

- ``ring_fastapi``, ``ring_django``: one worker becomes four, each restarts, and two leave.
- ``ring_sockets``: all vnodes move, with 200 open sockets and 20 endless streams.
- ``ring_backoff``: ``load`` fails for ten minutes, while 50 sockets keep reconnecting.
- ``ring_workers``: ``uvicorn --workers 2``.
- ``ring_faults``: workers and nodes are killed and paused twenty times, while vnodes move.
- ``ring_disks``: a full disk, and six power cuts.  It needs root and loop devices.

With default options, and the calls of ``stubborn_service.py``, which ignore their disconnect or
write in threads.  The prefix ``ring_`` runs each of these with a ``RingRouter``:

- ``end_stop``: a worker gets SIGTERM.  Every lifespan's exit must begin in time.
- ``end_recycle``, ``end_reload``: the same for gunicorn's ``--max-requests``, and for its SIGHUP.
- ``end_outage``: all nodes are paused for longer than ``ttl``.  In a ring, a worker then leaves.
- ``mixed``: workers of the latest release and of this checkout forward to each other, and restart.

With the same service, only for ``RingRouter``:

- ``ring_end_move``: a worker leaves.  No vnode may be dumped while a thread writes to it.
- ``ring_restart``: a rolling restart, with event streams and tasks of 20 seconds, fails no request.
- ``ring_download``: downloads of ten seconds survive a move.

``existing`` is a run of its own, for ``SessionRouter``, ``drain`` and unmodified libraries.

``site.py`` starts the processes, and ``load.py`` has the clients.  ``stubborn_site.py`` and
``stubborn_calls.py`` do so for ``stubborn_service.py``, which reports to ``journal.py``.
"""

RING = "counters"
