"""The diagrams of docs/internals."""

from diagrams.drawing import Drawing


def packages() -> Drawing:
    """The top-level packages, and what they pass to each other."""
    it = Drawing("The packages of uring", 800, 640)
    for x, width, words in (
        (20, 320, ("integrations", "ASGI routers, Django, SQLAlchemy, Celery")),
        (360, 230, ("testing", "temporary nodes, pytest plugin")),
        (610, 170, ("cli", "the uring command")),
    ):
        it.box(x, 14, width, 48, "client", *words)
        it.arrow((x + width // 2, 62), (x + width // 2, 88))
    features = (
        "keys, locks, timers and schedules; the workers of routers, rings, partitions and jobs"
    )
    it.box(20, 90, 760, 48, "client", "client", features)
    it.arrow((140, 138), (140, 182), words="requests")
    it.arrow((400, 184), (400, 140), words="responses, changes")
    it.box(20, 184, 560, 48, "node", "server", "the daemon: REST, WebSocket, etcd's API, dashboard")
    it.arrow((300, 232), (300, 268), words="decoded requests")
    it.arrow((660, 138), (660, 268), words="etcd:// addresses")
    it.box(20, 270, 760, 48, "node", "request_handlers", "validation, authorization and replies")
    it.arrow((300, 318), (300, 358), words="commands, queries, watches")
    it.arrow((700, 318), (700, 358), words="or")
    it.box(20, 360, 560, 48, "node", "raft_node", "one Raft member")
    it.box(620, 360, 160, 48, "node", "etcd_engine", "a client of etcd")
    for x, kind, words in (
        (20, "core", ("raft_node/raft", "elections, log replication")),
        (212, "disk", ("raft_node/store", "log, state and history")),
        (404, "plain", ("raft_node/peers", "links to other nodes")),
    ):
        it.box(x, 444, 176, 48, kind, *words)
        it.arrow((x + 88, 410), (x + 88, 442), both=True)
    it.arrow((700, 410), (700, 442), both=True)
    it.box(620, 444, 160, 48, "disk", "an etcd cluster")
    it.text(400, 538, "shared by the packages above")
    it.box(
        20,
        550,
        500,
        72,
        "core",
        "core",
        "the keyspace, the rules of jobs and locks, partitions, rings,",
        "routers, watches, tokens, diagnosis and the engine's interface",
    )
    it.box(540, 550, 240, 72, "plain", "utils", "event loops, connections,", "parsing of input")
    return it


def put() -> Drawing:
    """The steps of a put that a client sends to a follower."""
    it = Drawing("A put that a client sends to a follower", 800, 560)
    lanes = {"client": 70, "follower": 250, "leader": 480, "its disk": 610, "other follower": 720}
    for name, x in lanes.items():
        it.box(
            x - 58 if name != "its disk" else x - 40,
            14,
            116 if name != "its disk" else 80,
            34,
            "disk" if name == "its disk" else "client" if name == "client" else "node",
            name,
        )
        it.lane(x, 48, 546)
    client, follower, leader, disk, other = lanes.values()
    it.arrow((client, 84), (follower, 84), words="PUT /kv/beep")
    it.box(follower - 66, 96, 132, 40, "core", "raft_node", "adds it to a batch")
    it.arrow((follower, 166), (leader, 166), words="batch")
    it.box(leader - 64, 178, 128, 40, "core", "raft_node/raft", "appends an entry")
    it.arrow((leader, 246), (disk, 246), words="write, sync")
    it.arrow((leader, 274), (follower, 274), words="entry, sent during the sync")
    it.arrow((leader, 292), (other, 292), words="entry")
    it.text(follower, 304, "writes and syncs the entry")
    it.arrow((follower, 338), (leader, 338), words="acknowledgement")
    it.arrow((disk, 356), (leader, 356), words="synced")
    it.box(leader - 80, 370, 160, 40, "core", "majority reached", "commit, apply")
    it.arrow((leader, 440), (follower, 440), words="commit index")
    it.box(follower - 66, 452, 132, 40, "core", "core/keyspace", "applies the batch")
    it.arrow((follower, 520), (client, 520), words="201, revision 17")
    it.text(other - 4, 430, "a slow follower")
    it.text(other - 4, 446, "causes no delay")
    return it


def membership() -> Drawing:
    """How a new node becomes a learner, and then a voter."""
    it = Drawing("A new member", 800, 520)
    lanes = {"operator": 80, "leader": 330, "new node": 620}
    for name, x in lanes.items():
        it.box(x - 60, 14, 120, 34, "client" if name == "operator" else "node", name)
        it.lane(x, 48, 508)
    operator, leader, new = lanes.values()
    it.arrow((new, 80), (leader, 80), words="hello: ID, address, data directory")
    it.arrow((operator, 112), (leader, 112), words="POST /node/4")
    it.box(leader - 92, 124, 184, 40, "core", "learner", "gets the log, cannot vote")
    it.arrow((leader, 196), (new, 196), words="entries, if the log still has them")
    it.arrow((leader, 232), (new, 232), words="otherwise a snapshot in chunks")
    it.arrow((new, 256), (leader, 256), words="acknowledgement of each chunk")
    it.box(
        new - 110,
        268,
        220,
        58,
        "disk",
        "snapshot",
        "is checked, then replaces",
        "the state and the log",
    )
    it.arrow((new, 354), (leader, 354), words="has caught up within one round")
    it.box(leader - 92, 366, 184, 40, "core", "voter", "by a second log entry")
    it.arrow((leader, 436), (operator, 436), words="200: committed")
    it.text(leader, 470, "Only one change is made at a time. It takes effect when it is applied.")
    it.text(leader, 488, "A member that has lost its disk must be removed and added again.")
    return it


def jobs() -> Drawing:
    """The states of a timer and of a scheduled run."""
    it = Drawing("The states of a timer and of a scheduled run", 800, 430)
    it.box(30, 130, 190, 90, "client", "waiting", "timer: one index entry", "schedule: no run key")
    it.box(420, 130, 170, 90, "core", "running", "a claim, whose revision", "is the fencing token")
    it.arrow((220, 152), (418, 152), words="claim")
    it.arrow((420, 204), (222, 204), words="the run continues later")
    it.box(420, 14, 170, 56, "node", "crashed", "no outcome is stored")
    it.arrow((505, 130), (505, 72), words="the lease is gone")
    it.arrow((420, 42), (125, 42), (125, 128), words="another worker records the crash")
    it.box(420, 280, 170, 56, "plain", "the run is over")
    it.arrow((505, 220), (505, 278))
    it.text(497, 254, "succeeded, skipped, given up", "end")
    it.arrow((590, 42), (700, 42), (700, 294), (592, 294))
    it.text(700, 168, "last attempt, ran alone")
    it.arrow((420, 308), (170, 308), (170, 222), words="recurring: the next due time")
    it.box(250, 366, 130, 48, "disk", "given up", "one-off timer")
    it.arrow((460, 336), (460, 390), (382, 390))
    it.arrow((250, 390), (80, 390), (80, 222), words="retry()")
    it.box(630, 366, 130, 48, "disk", "deleted", "one-off timer")
    it.arrow((550, 336), (550, 390), (628, 390))
    return it
