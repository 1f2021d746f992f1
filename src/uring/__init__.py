"""uring: a Raft cluster that replicates keys and a ring of vnodes.

Each node is a Twisted plugin that serves REST and WebSocket.  Python programs use
:mod:`uring.client` to shard their data, coordinate their processes and run jobs, and
:mod:`uring.integrations` to route web requests, and to commit jobs with their transactions.

A node, from its ports down to its disk:

- ``server``: the process.  Its options, startup checks, certificates, logging, memory and watchdog,
  and the files for deploying it.  It opens the ports, starts TLS on them, and passes the options to
  the APIs.
- ``server/recovery``: restores a backup, recovers from a lost quorum or lost admin tokens, and
  refuses to start on a missing, outdated or copied disk.
- ``server/api``: the protocols, with their parsing, authentication and connection limits.

  - ``http`` and ``websocket``: the connections.  ``rest``: the routes, OpenAPI and Prometheus.
  - ``etcd``: serves etcd's API over gRPC and JSON.  ``dashboard``: the web page.

- ``request_handlers``: what each command does, for both REST and WebSocket: its arguments,
  permissions and reply, and a WebSocket's order of commands and its subscriptions.  It also decides
  a node's readiness, and counts, searches and cancels jobs, and finds those that are late or hang.
  ``websocket/work`` acts for the workers of other languages, in partition sets and sets of items.
- ``core``: the logic that works with any storage.

  - ``engine``: the interface to that storage, and the metrics' counters.
  - ``keyspace``: the state machine.  Keys, history, leases, transactions, queries and their limits.
  - ``watch``: delivers changes to subscriptions.  ``auth``: access tokens and roles.
  - ``mring`` and ``named_rings``: who owns each vnode, in the ring "mring" and in ``client.ring``.
  - ``partitions``: the keeper, which decides which worker gets each partition, and so each item.
  - ``placement``: the algorithms that balance vnodes and partitions.
  - ``routers``: the routers' secrets, and their summaries, which read the workers' reports.
  - ``diagnosis``: turns the reports of nodes and workers into the findings and advice of
    ``uring doctor``, and adds up a router's figures.
  - ``etcd_protocol``: the messages of etcd's API, and their encoding.

- ``raft_node``: one member of the Raft cluster.

  - ``raft``: consensus without I/O: votes, replication, and the check for diverged logs.
  - ``raft_loop``: the order in which a node writes, sends, applies and replies.
  - ``components``: connects these parts.  ``applier``: applies the committed entries.
  - ``leadership``: reacts to a new or crashed leader, and to a stalled disk.
  - ``requests``: batches and forwards writes, runs reads and queries, renews leases, and decides
    whether the node has caught up enough to serve.
  - ``members``: founding, joining and leaving, leadership transfers, and the cluster version.
  - ``peers``: the connections between nodes, with their handshake, encoding and TLS.
  - ``store``: the data directory.  The journal, LevelDB, the value log and their caches.
  - ``store/snapshots``: reads, checksums and installs a snapshot's data, and so sets its speed.
  - ``snapshot_transfer``: the messages that carry it to a follower, with their retries.
  - ``maintenance``: decides when to expire leases, flush the database, compact the log and the
    history, and reclaim space.  It enforces the disk reserve and the quota.
  - ``monitoring``: the nodes' health reports, the timeline of events, and timers' metrics.
  - ``backup``: backup files and their schedule.
  - ``format1``: converts data directories and backups of the old format.

- ``etcd_engine``: stores the data in an etcd cluster, in place of ``raft_node``.  It has the gRPC
  client, and the reads, writes, leases and watches for both ``--engine`` and ``etcd://``.

A program:

- ``client``: the blocking, asyncio and Twisted clients.  Its own modules have their configuration,
  groups, live settings and ``health()``.

  - ``calls``: the methods for keys and for the cluster.  ``leases``: their renewal, and fencing.
  - ``local_cluster``: finds the node of ``uring up`` for a program without endpoints.
  - ``sync``: the blocking classes, most of which are generated from the asynchronous ones.
  - ``transport``: sends calls, with retries, and searches the endpoints, and then the members that
    it has learned of, for a node that responds.
  - ``etcd``: runs ``etcd_engine`` inside the program, for an ``etcd://`` address.
  - ``watches``, ``locks`` and ``rate_limits``: the features of those names, and elections.
  - ``jobs``: runs one attempt of a job, with its timeout, retries, crashes and shutdown.
  - ``jobs/timers`` and ``jobs/schedules``: the methods that set, list, pause and cancel them, and
    the workers that choose and claim their runs.
  - ``data_types``: converts and validates the data of timers and items.
  - ``partitions`` and ``assignments``: the workers that run partitions and named items.
  - ``named_rings`` and ``mring``: the workers that serve vnodes, and move their data.
    ``named_rings/orders``: loads vnodes from a file backup, for a recovery or a rollback.
  - ``ring_files``: ``FolderStorage``, and the backup of its files in a folder or a bucket.
  - ``routers``: which process owns a web request's key.
  - ``routers/counting``: counts a worker's requests, and notices stalls and the usual mistakes.
  - ``workers``: what all workers share: joining again, restarting work, their ports, and
    publishing the reports with their figures.
  - ``witness``: the helper process that revokes a dead program's leases.

- ``integrations``: support for other libraries.

  - ``asgi``: the middleware that forwards requests and WebSockets to their key's owner.
  - ``django`` and ``sqlalchemy``: whatever only one of them needs.  Its API, settings, tables and
    test helpers, and the handling of its sessions, connections and commit hooks.
  - ``application``: the declared jobs and sets, health probes and repairs of both frameworks, and
    their worker, which ``uring_worker`` and ``Database.run`` start.
  - ``sql``: the SQL and the rules that both share.  The outbox, atomic jobs, fences, timeouts, and
    the checks for divergence, which notice a restored database or cluster.
  - ``celery``: beat's schedulers, and delayed tasks.
  - ``twisted``: the service that runs an async function under twistd.
  - ``sentry`` and ``opentelemetry``: error reports and tracing, fed by ``client/workers/tracing``.

- ``cli``: the ``uring`` command, its settings and its output.  Subcommands begin in ``commands``.

  - ``doctor``, ``incident``, ``import_export``, ``init`` and ``rings``: the work behind those
    commands.
  - ``command_under_lock``, ``processes`` and ``child_guard``: run, signal and kill the program of
    ``uring lock``, ``elect``, ``cron`` and ``work``.  ``command_job`` makes a job of that program,
    and ``checkpoint_file`` stores its checkpoints.
  - ``one_machine``: runs the node and the command of ``uring up -- COMMAND``.
  - ``local_cluster``: starts the nodes of ``uring up``.  ``load_generator``: ``uring bench``.

- ``testing``: temporary nodes, the pytest plugin, and ``advance``.

Both:

- ``core/recipes``: the stored keys and values of locks, jobs, rings and routers, and the rules that
  nodes and clients share: cron expressions and due times, retries, a timer's status and filters,
  triggers, pauses and cancellations, the rate limit formula, the format of the workers' reports,
  noticing a replaced cluster, and the checks and transactions that set timers, add items and
  register workers.
- ``core/rate_limits``: queues the callers of a rate limit, in a client or behind the REST route.
- ``errors``: the errors that a node returns, with their codes.  Those of connections and
  certificates are in ``utils/runtime``, and the client's own in ``client``.
- ``utils/runtime``: the three clients' event loops, tasks, threads, sockets and TLS, and how they
  cope with signals, ``fork`` and gevent.
- ``utils/reactor``: shares a node's reactor fairly, and wraps Twisted's private parts.
- ``utils/system``: the calls that differ between operating systems, such as durable writes.
- ``utils/inputs``: parses the files, variables, addresses and durations that users write.
- ``database``: the short name by which Celery's settings select the scheduler for its database.
"""

__version__ = "0.21.0"

TYPE_CHECKING = False  # importing ``typing`` would slow down every command
if not TYPE_CHECKING:  # or type checkers would accept any name

    def __getattr__(name: str) -> type:
        """Resolve Celery's scheduler ``uring.database``.

        An entry point is not enough: django-celery-beat's admin imports the name in the settings.
        """
        if name != "database":
            raise AttributeError(f"module 'uring' has no attribute {name!r}")
        from uring.integrations.celery.database import DatabaseScheduler

        return DatabaseScheduler
