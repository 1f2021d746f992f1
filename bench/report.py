"""The tables of the results."""

import statistics
from collections.abc import Collection, Sequence

Results = dict[str, dict[str, list[dict[str, float]]]]
"""The figures of each round, by system and workload."""

METRICS = {
    "rate": "Requests per second",
    "p50_ms": "Median response time in ms",
    "p99_ms": "99th percentile of the response time in ms",
    "cpu_us": "CPU time of all nodes for each request, in microseconds",
    "cpu_seconds": "CPU time of all nodes in seconds",
    "processors": "Processors used by all nodes",
    "written_kb": "Kilobytes that a node writes to its files in a second",
    "kept_leases": "Leases that were valid until the end",
    "written_leader": "Bytes written to the disk of the leader for each byte of value",
    "written_follower": "Bytes written to the disk of a follower for each byte of value",
    "sync_ms": "Mean time of a synced write of the leader's log, in ms",
    "generator_cpu": "Processors used by the load generator",
    "elections": "Elections",
    "seconds": "Time in seconds",
    "p99_ratio": "99th percentile during the transfer of a snapshot, compared with before",
    "late": "Iterations of a reactor that were late by more than 50 ms",
    "peak_mb": "Peak memory of a node in MB",
    "client_cpu_us": "CPU time of the client for each request, in microseconds",
    "start_seconds": "CPU time of a client until the end of its first call, in seconds",
    "client_mb": "Peak memory of a client in MB",
    "delay_p50_ms": "Median delay of a timer in ms",
    "delay_p99_ms": "99th percentile of the delay of a timer in ms",
    "idle_p90_ms": "90th percentile from set to start with one idle worker, in ms",
    "full_p90_ms": "90th percentile from set to start with an idle and a full worker, in ms",
    "full_growth": "90th percentile with an idle and a full worker, compared with one idle worker",
    "few_rate": "Jobs per second with 4 workers",
    "many_rate": "Jobs per second with 16 workers",
    "many_growth": "Jobs per second with 16 workers, compared with 4",
    "few_failed": "Percentage of writes that change nothing, with 4 workers",
    "many_failed": "Percentage of writes that change nothing, with 16 workers",
    "plain_set_ms": "Median time of the client's set, in ms",
    "outbox_set_ms": "Median time that a set through the outbox adds to a transaction, in ms",
    "outbox_growth": "Time that a set through the outbox adds, compared with the client's set",
    "other_p99_ms": "99th percentile of the delay of other keys beside a backlog, in ms",
    "other_late_p99_ms": "The same with workers that start after the backlog has formed, in ms",
    "busy_rate": "Jobs per second of a key whose limit allows 40",
    "blocked_writes": "Writes while all jobs of a key block",
    "turn_spread": "Largest difference between the finished timers of two keys",
    "keys_growth": "Peak memory of a worker while keys are stored, compared with 1,000 keys",
    "keys_late_growth": "Peak memory of a worker that starts later, compared with 1,000 keys",
    "limited_seconds": "Seconds to finish a backlog at 100 per second",
    "limited_attempts": "Attempts for each timer under a rate limit",
    "raise_seconds": "Seconds until a raised rate limit takes effect",
    "object_cpu_growth": "CPU time for each job with many waiting keys, relative to few",
    "object_rate_percent": "Percentage of the shared limit that many waiting keys get",
    "object_megabytes": "Worker's memory with many waiting keys, in MB",
    "function_cpu_growth": "CPU time for each job, relative to few keys, with a function",
    "function_rate_percent": "Percentage of the shared limit, with a function",
    "function_megabytes": "Worker's memory with a function, in MB",
    "newcomer_seconds": "Seconds until a new tenant's timer starts",
    "object_quota_runs": "Timers that run on a quota of 200",
    "function_quota_runs": "Timers that run on a quota of 200, with a function",
    "cancelled_per_run": "Timers cancelled for each one that a worker runs meanwhile",
    "cancel_rate": "Timers cancelled per second beside a worker",
    "cancel_key_ms": "Time to cancel 5 timers by key among many waiting timers, in ms",
    "cancel_key_growth": "Time to cancel 5 timers by key, compared with a tenth of the timers",
    "quiet_p99_ms": "99th percentile of writes while nobody watches the jobs, in ms",
    "watched_p99_ms": "99th percentile of writes with scrapes, a dashboard and the doctor, in ms",
    "watched_max_ms": "Slowest write with scrapes, a dashboard and the doctor, in ms",
    "scrape_max_seconds": "Slowest scrape of the leader, in seconds",
    "doctor_seconds": "Slowest run of the doctor, in seconds",
    "late_seen_seconds": "Seconds from the due time of a timer until the metrics show it as late",
    "job_rate": "Jobs per second",
    "store_rate": "Jobs stored per second, in bulk",
    "store_cpu_us": "CPU time of servers and client for storing a job, in microseconds",
    "count_cpu_us": "CPU time of the nodes for counting a set of timers, in microseconds",
    "count_cpu_growth": "CPU time for counting a set, compared with 1,000 timers",
    "timer_cpu_us": "CPU time of servers and workers for each timer, in microseconds",
    "worker_cpu_us": "CPU time of the workers for each timer, in microseconds",
    "idle_cpu_us": "CPU time of an idle worker, in microseconds per second",
    "idle_cpu_growth": "CPU time of an idle worker, compared with 1,000 timers",
    "memory_growth": "Peak memory of a worker, compared with 1,000 timers",
    "staying_p99_ms": "99th percentile of requests for a vnode that does not move, in ms",
    "empty_per_put": "Time to move 512 empty vnodes, compared with 512 consecutive puts",
    "serving_us": "Time to enter and leave a serving block, in microseconds",
    "serving_lookups": "Time to enter and leave a serving block, in lookups of uhashring",
    "owner_lookups": "Time of ring.owner, in lookups of uhashring",
    "sender_mb": "Sender's peak memory beyond its storage, in MB",
    "receiver_mb": "Receiver's peak memory beyond its storage, in MB",
    "vnode_cpu_us": "CPU time of the nodes and 20 workers for each moved vnode, in microseconds",
    "vnode_cpu_growth": "CPU time for each moved vnode with 16,384 vnodes, compared with 1,024",
    "join_10_seconds": "Seconds until a ring has settled after its 10th worker joins",
    "join_100_seconds": "Seconds until a ring has settled after its 100th worker joins",
    "join_10_cpu": "CPU time of the nodes for the 10th worker's join, in seconds",
    "join_100_cpu": "CPU time of the nodes for the 100th worker's join, in seconds",
    "join_cpu_growth": "CPU time of the nodes for the 100th worker's join, compared with the 10th",
    "files_growth": "Time to move files, compared with tar through a socket and sync",
    "backup_cpu_seconds": "CPU seconds per minute of the backup's child process, or of Litestream",
    "backup_stored_mb": "MB per minute in the backup's new files, or in Litestream's",
    "backup_written_mb": "MB written per minute by the backup's child process, or by Litestream",
    "backup_wchar_mb": "MB per minute in write calls, not rounded up to the page cache's folios",
    "litestream_copies": "Full copies that Litestream wrote during the measurement",
    "backup_age_seconds": "Highest reported age of a ring's backup under writes, in seconds",
    "backup_renewals": "Times that the backup has advanced during the writes",
    "backup_child_mb": "Peak memory of the backup's child process, in MB",
    "backup_idle_percent": "Percentage of a core that the backup uses without writes",
    "backup_idle_growth": "CPU time without writes for ten times the files, as a ratio",
    **{
        f"idle_{name}_{size}_cpu": f"CPU seconds per minute of {subject}, with {size} vnodes"
        for name, subject in {
            "plain": "an idle worker without a backup",
            "empty": "a worker and its backup of empty vnodes",
            "files": "a worker and its backup of an unchanged file in each vnode",
            "databases": "a worker and its backup of an open, unchanged database in each vnode",
            "busy": "a worker and its backup of one busy database among unchanged ones",
            "nodes": "the nodes for five rings",
        }.items()
        for size in (16, 256)
    },
    "backup_first_seconds": "Time of the first backup, in seconds",
    "backup_first_growth": "Time of the first backup of ten times the files, as a ratio",
    "restore_seconds": "Time of uring ring restore, in seconds",
    "recovery_seconds": "Time of uring ring recover --lost, in seconds",
    "recovery_per_restore": "Time of a recovery, compared with a restore of the same backup",
    "recovery_first_seconds": "Seconds from the command's start until the first vnode opens",
    "recovery_mb": "Peak memory that a recovery adds to a worker and its children, in MB",
    "recovery_growth": "Time of a recovery, compared with a tenth of the files (10 is linear)",
    "bucket_restart_seconds": "Time of a restarted worker's first round, in seconds",
    "bucket_restart_requests": "Requests of a restarted worker's first round",
    "bucket_saved_light": "Vnodes of 20 that are fully backed up after one write each and a stop",
    "bucket_saved_busy": "Vnodes of 20 that are fully backed up after constant writes and a stop",
    "bucket_stop_seconds": "Time of a worker's stop after constant writes, in seconds",
    "bucket_idle_requests": "Requests of an idle worker's round",
    "bucket_idle_puts": "PUT and LIST requests of an idle worker's round",
    "bucket_idle_gets": "GET and DELETE requests of an idle worker's round",
    "bucket_pass_puts": "PUT and LIST requests for a vnode with one changed row",
    "bucket_pass_gets": "GET and DELETE requests for a vnode with one changed row",
    "rclone_seconds": "Time of rclone copy with 16 transfers, in seconds",
    "restore_per_rclone": "Time of a restore, compared with rclone copy with 16 transfers",
    "recovery_per_rclone": "Time of a recovery, compared with rclone copy with 16 transfers",
    "rclone_requests": "Requests of rclone copy",
    "restore_requests": "Requests of a restore",
    "recovery_requests": "Requests during a recovery, with the new owner's backup",
    "wal_plain_p99_ms": "99th percentile of writes with WAL and no backup, in ms",
    "wal_backup_p99_ms": "99th percentile of writes with WAL and a backup, in ms",
    "journal_plain_p99_ms": "99th percentile of writes without WAL and with no backup, in ms",
    "journal_backup_p99_ms": "99th percentile of writes without WAL and with a backup, in ms",
    "alone_us": "CPU time for each request with uvicorn alone, in microseconds",
    "own_us": "CPU time for each request for a router's own key, in microseconds",
    "session_us": "CPU time for each request of a router's own session, in microseconds",
    "nginx_us": "CPU time for each request through nginx, in microseconds",
    "forwarded_us": "CPU time for each request that a router forwards, in microseconds",
    "own_change": "CPU time for an own key, compared with the baseline",
    "forwarded_change": "CPU time for a forwarded request, compared with the baseline",
    "own_growth": "CPU time for an own key, compared with uvicorn alone",
    "session_growth": "CPU time for an own session, compared with uvicorn alone",
    "forwarded_growth": "CPU time for a forwarded request, compared with one through nginx",
    "cluster_requests": "Requests to the cluster, such as lease renewals, for 1,000 routed ones",
    "stop_growth": "CPU time of a stop at ten times the size, as a ratio (10 is linear)",
    "loss_growth": "CPU time of a lost lease at ten times the size, as a ratio (10 is linear)",
    "new_key_growth": "CPU time of a new key at ten times the size, as a ratio (1 is level)",
    "stop_ms": "CPU time of a stop for each key or connection, in ms",
    "loss_ms": "CPU time of a lost lease for each key or connection, in ms",
    "new_key_ms": "CPU time of the workers for a new key, in ms",
    "new_key_node_ms": "CPU time of one node for a new key, in ms",
    "disconnect_growth": "CPU time when ten times the clients disconnect, as a ratio",
    "disconnect_ms": "CPU time for each client that disconnects, in ms",
    "key_kb": "Memory of a live key in its worker, in kB",
    "key_node_kb": "Memory of a live key in a node, in kB",
    "socket_kb": "Memory of a forwarded WebSocket in both workers, in kB",
    "socket_descriptors": "File descriptors of a forwarded WebSocket in both workers",
}
GOOD_AT_ZERO = {
    "backup_renewals",
    "blocked_writes",
    "bucket_saved_busy",
    "bucket_saved_light",
    "turn_spread",
}
"""The metrics that are shown even if they are always 0."""


def number(value: float) -> str:
    """Return a number with three significant digits."""
    return f"{value:,.0f}" if value >= 100 else f"{value:.3g}"


def spread(values: Sequence[float]) -> str:
    """Return the median, the minimum and the maximum."""
    if not values:
        return ""
    low, middle, high = map(number, (min(values), statistics.median(values), max(values)))
    return middle if low == high else f"{middle} ({low} to {high})"


def _divide(own: Sequence[float], other: Sequence[float]) -> list[float]:
    # A measurement that was ended early has fewer rounds of some systems.
    return [first / second for first, second in zip(own, other, strict=False) if second]


def _ratios(
    values: dict[str, list[float]], metric: str, peers: Collection[str]
) -> dict[str, list[float]]:
    """Return ratios within each round, by their titles.

    They compare each system with the better one of ``peers`` or, without any, the first system with
    each other one.
    """
    first, *others = values
    rivals = [values[name] for name in values if name in peers]
    if not rivals:
        return {f"{first} / {name}": _divide(values[first], values[name]) for name in others}
    better = max if metric == "rate" else min
    best = [better(each) for each in zip(*rivals, strict=False)]
    own = [name for name in values if name not in peers]
    return {f"{name} / better peer": _divide(values[name], best) for name in own}


def table(results: Results, metric: str, peers: Collection[str]) -> str:
    """Return a table of one metric, or nothing if it was not measured or is always 0."""
    head, rows = [], []
    for workload in next(iter(results.values()), ()):
        values = {
            system: [each[metric] for each in rounds.get(workload, []) if metric in each]
            for system, rounds in results.items()
        }
        if any(map(len if metric in GOOD_AT_ZERO else any, values.values())):
            columns = values | _ratios(values, metric, peers)
            head = ["", *columns]
            rows.append([workload, *map(spread, columns.values())])
    if not rows:
        return ""
    lines = [f"| {' | '.join(cells)} |" for cells in [head, ["---"] * len(head), *rows]]
    return "\n".join([f"**{METRICS[metric]}**", "", *lines, ""])


def report(results: Results, peers: Collection[str] = ()) -> str:
    """Return all tables, as Markdown."""
    return "\n".join(filter(None, (table(results, metric, peers) for metric in METRICS)))
