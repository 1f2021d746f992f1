"""uring: a Raft cluster that replicates keys and a ring of vnodes.

Each node is a Twisted plugin that serves REST and WebSocket.  Python programs use
:mod:`uring.client` to shard their data, coordinate their processes and run jobs, and
:mod:`uring.integrations` to route web requests, and to commit jobs with their transactions.

A node, from its ports down to its disk:

- ``server``: options, startup, logging, TLS certificates, systemd's files, and recovery from a
  backup or a lost quorum.
- ``server/api``: the protocols.  ``http`` and ``rest``, with the Prometheus metrics; ``websocket``;
  ``etcd``, which is etcd's API over gRPC and JSON; and the ``dashboard``.
- ``request_handlers``: what each command does, for both WebSocket and REST, and a node's readiness.
  It also counts, lists and searches the jobs for operators.
- ``core``: the logic that works with any storage.

  - ``engine``: the interface to that storage.  ``etcd_protocol``: the messages of etcd's API.
  - ``keyspace``, ``watch`` and ``auth``: keys, leases and transactions; watches; access tokens.
  - ``mring`` and ``named_rings``: who owns each vnode, in the ring "mring" and in ``client.ring``.
  - ``partitions``: which worker gets each partition or item.
  - ``placement``: the algorithms that balance vnodes and partitions.
  - ``routers``: the routers' secrets, and their summaries for operators.
  - ``diagnosis``: the findings of ``uring doctor`` and the dashboard, and their advice.

- ``raft_node``: one member of the Raft cluster.

  - ``raft``: consensus, including the check for diverged logs.
  - ``raft_loop``: the order in which a node writes, sends, applies and replies.
  - ``components``: connects these parts.  ``applier``: applies the committed entries.
  - ``leadership``: reacts to a new or crashed leader, and to a stalled disk.
  - ``snapshot_transfer``: sends a snapshot to a follower that is far behind.
  - ``requests``: the path of a write, a read or a lease renewal, and whether the node has caught up
    enough to serve it.
  - ``monitoring``: health reports.
  - ``members`` and ``peers``: joining and leaving; the connections between nodes, with their TLS.
  - ``store`` and ``backup``: the journal, LevelDB and its snapshots; backups and their schedule.
  - ``maintenance``: lease expiry, compaction, and the disk quota.
  - ``format1``: converts data directories and backups of the old format.

- ``etcd_engine``: stores the data in an etcd cluster, in place of ``raft_node``.

A program:

- ``client``: the blocking, asyncio and Twisted clients, with their live settings and ``health()``.

  - ``sync``: the blocking classes, most of them generated, and the threads behind them.
  - ``transport``: retries, and the failover to another node.  ``configuration``: its options.
  - ``lease_renewal``, ``session`` and ``groups``: the leases and keys that show a process is alive.
  - ``etcd``: calls to an ``etcd://`` address, which need no node.
  - ``watches``, ``locks`` and ``rate_limits``: the features of those names, and elections.
  - ``jobs``: the workers that run timers and schedules.  ``data_types``: the types of their data.
  - ``partitions`` and ``assignments``: the workers that run partitions and named items.
  - ``named_rings`` and ``mring``: the workers that serve vnodes and hand their data over.
  - ``routers``: which process owns a web request's key.
  - ``witness``: the helper process that revokes a dead program's leases.

- ``integrations``: support for other libraries.

  - ``asgi``: the middleware that forwards requests and WebSockets to their key's owner.
  - ``django``, ``sqlalchemy`` and ``celery``: each framework's API, settings and test helpers, and
    the code that handles its sessions, connections and commit hooks.
  - ``application``: the sets, health probes and repairs behind Django and SQLAlchemy, and their
    worker, which ``uring_worker`` and ``Database.run`` start.
  - ``sql``: the database logic that both share: the outbox, atomic jobs, fences, and changes to
    timers and items.  Its divergence checks notice a restored database or cluster.
  - ``sentry`` and ``opentelemetry``: error reports and tracing, fed by ``client/jobs/tracing``.

- ``cli``: the ``uring`` command.  Each subcommand begins in ``commands``.

  - ``doctor``, ``incident``, ``import_export`` and ``init``: the work behind those commands.
  - ``local_cluster`` and ``load_generator``: ``uring up`` and ``uring bench``.

- ``testing``: temporary nodes and the pytest plugin.

Both:

- ``core/recipes``: the stored keys and values of locks, jobs, rings and routers, and their rules:
  cron expressions and due times, retries, the rate limit formula, and noticing a replaced cluster.
- ``errors``: the errors that a node returns, with their codes.
- ``utils``: event loops, connections with a client's TLS, and parsers for files and durations.
- ``_aliases``: keeps old import paths, such as ``uring.recover``, working.
"""

__version__ = "0.11.0"
__path__.append(f"{__path__[0]}/_aliases")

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
