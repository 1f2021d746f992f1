"""The findings of ``uring doctor``: what each one means, and its remedy."""

from docs.generate.markdown import require_described, size, table
from uring.client.partitions.work_restarts import FAILURES_REPORTED
from uring.diagnosis import disks
from uring.diagnosis.diagnose import CLOCK_SECONDS
from uring.diagnosis.findings import Kind
from uring.diagnosis.partitions_and_rings import STOP_SECONDS
from uring.inputs.reloading import EXPIRY_WARNING_DAYS
from uring.partitions.views import BEGIN_BY_LOAD_SECONDS, BEGIN_SECONDS
from uring.recipes.retry_and_crash_rules import SUSPECT_CRASHES
from uring.recipes.schedules.views import OVERDUE_SECONDS

_FINDINGS = {
    Kind.CONFIGURATION: (
        "Invalid options or files prevent the node from starting.",
        "Fix what the doctor reports, then run `--check-config`.",
    ),
    Kind.DIRECTORY: (
        "The node cannot use its data directory.",
        "Check the directory's path, owner and permissions.",
    ),
    Kind.PORT_TAKEN: (
        "Another process uses the node's port. Run the doctor as root to see which one.",
        "Choose another `--endpoint`. If the process is a proxy, check the node behind it.",
    ),
    Kind.WRONG_CLUSTER: (
        "The endpoints belong to several clusters, or a `--peer` belongs to another cluster.",
        "Use the addresses that the doctor suggests.",
    ),
    Kind.WRONG_DISK: (
        "A node stopped serving because it or another member runs on an old or cloned disk.",
        "[Compare the members](../operations/emergencies.md#when-a-disk-is-wrong) before "
        "deleting anything.",
    ),
    Kind.NO_QUORUM: (
        "Writes fail because a majority of the voters cannot reach each other.",
        "Start the voters that are down. If their data is lost, [recover the "
        "cluster](../operations/lost-quorum.md).",
    ),
    Kind.NO_LEADER: (
        "There is a quorum, but no leader.",
        "Wait two seconds for an election. If the problem persists, look for a slow disk or "
        "packet loss.",
    ),
    Kind.WIPED: (
        "A member was started without its data. If it used `--bootstrap`, it may have created a "
        "second cluster.",
        "Mount the member's disk, or [remove it and add it again]"
        "(../operations/members.md#a-member-that-lost-its-disk).",
    ),
    Kind.ID_TAKEN: (
        "Two nodes have the same `--id`.",
        "Give the new node a unique ID.",
    ),
    Kind.NOT_A_MEMBER: (
        "A running node was never added to the cluster, or was removed.",
        "[Add it](../operations/members.md), or stop it.",
    ),
    Kind.REFUSED: (
        "Nodes reject each other because their secrets, certificates or versions differ.",
        "Fix the reported mismatch.",
    ),
    Kind.CONNECTION_LIMIT: (
        "A node has too many connections, in total or from one address.",
        "Find the program that opens so many connections, or raise the "
        "[limit](limits.md#adjustable-limits).",
    ),
    Kind.ALARM: (
        "etcd, which stores the data, has raised the CORRUPT alarm.",
        "Replace the damaged etcd member, and run `etcdctl alarm disarm`.",
    ),
    Kind.SLOW_DISK: (
        f"A synced disk write takes {disks.SLOW_MS:g} ms or more, or hangs.",
        "Transfer leadership away from the node. Look for other programs using the disk.",
    ),
    Kind.DISK_FULL: (
        "The quota is used up, or free space is low. Low means below twice `--disk-reserve-mb`, "
        "below "
        f"{size(disks.FREE_MIN)}, or below both {disks.FREE_SHARE * 100:g} % and "
        f"{size(disks.FREE_ENOUGH)}.",
        "[Make room](../operations/emergencies.md#when-the-disk-fills-up).",
    ),
    Kind.UNSERVED: (
        "Some partitions or vnodes have no running worker.",
        "Start the listed workers.",
    ),
    Kind.SET_ASIDE: (
        "A partition crashes every worker that runs it.",
        "Check the workers' logs. Use `uring partitions pause` to stop retries, or `resume` to "
        "retry now.",
    ),
    Kind.CRASHING: (
        "A worker that keeps crashing receives no partitions until it stays up.",
        "Check the worker's log.",
    ),
    Kind.PAUSED: ("An operator has paused partitions.", "`uring partitions resume`"),
    Kind.IDLE: (
        "A worker is not running the partitions that it owns. Either its work has not started "
        f"within {BEGIN_SECONDS:g} s ({BEGIN_BY_LOAD_SECONDS:g} s when balancing by load), or has "
        f"failed {FAILURES_REPORTED} times in a row, or the worker's key came from an import.",
        "Check the worker's log, and restart it.",
    ),
    Kind.SEVERAL_OWNERS: (
        "Some partitions have several owners because their keys were edited.",
        "Wait. The partitions are reassigned once those owners stop.",
    ),
    Kind.NOT_STOPPING: (
        f"A partition should have moved {STOP_SECONDS:g} s ago, but its work has not stopped.",
        "Restart the worker. Set `stop_within` to limit how long work may take to stop.",
    ),
    Kind.NOT_DRAINING: (
        "Drained workers keep their partitions, because no other worker can take them.",
        "Start another worker, or run `uring partitions undrain`.",
    ),
    Kind.TOO_HEAVY: (
        "One partition's load exceeds a worker's fair share.",
        "Add partitions with `uring partitions resize`. If one key causes the load, split its "
        "work across keys.",
    ),
    Kind.OLD_KEEPER: (
        "On etcd, an older release is assigning the partitions, so load balancing, crash "
        "isolation and pauses do not work.",
        "Upgrade and restart all programs that use partitions on etcd.",
    ),
    Kind.CRASHING_JOB: (
        f"A job's process died in at least {SUSPECT_CRASHES} consecutive attempts.",
        "Check the worker's log and the kernel log. `uring schedules pause` or `uring timers "
        "cancel` "
        "prevents further attempts.",
    ),
    Kind.HANGING_JOB: (
        "The last run exceeded its `time_limit`, or a recurring timer is still running when its "
        "next run is due.",
        "Find out where the job is stuck. To stop a hung thread, you must kill its process.",
    ),
    Kind.OVERDUE: (
        f"A schedule or timer is {OVERDUE_SECONDS} s late. Either no worker is running, all "
        "workers are busy, or the previous run has not finished.",
        "Start a worker, kill the hung job, or remove the job if it is unused.",
    ),
    Kind.FAILED_RUN: (
        "A schedule's or timer's last run failed.",
        "Fix the cause, then rerun the job with `uring schedules run` or `uring timers retry`.",
    ),
    Kind.LAGGING: (
        "A member's log is behind, because the member is unresponsive or slow.",
        "Resume the process if it is suspended, or check the network.",
    ),
    Kind.MEMBER_DOWN: (
        "A member is unreachable from the rest of the cluster.",
        "Run the suggested start command, or check the network.",
    ),
    Kind.NOT_RUNNING: (
        "You passed a node's options to the doctor, but that node is not running.",
        "Run the suggested start command.",
    ),
    Kind.FOREIGN_BACKUPS: (
        "A member's `--backup-dir` has an unrelated cluster's backups. The node may have lost "
        "its disk and created an empty cluster.",
        "Mount the node's data disk, or [restore](../operations/backups.md#restoring-a-backup) "
        "one of those backups. If you do not need the backups, move them away.",
    ),
    Kind.FAILING_BACKUPS: (
        "A member's latest periodic backup failed, is hanging, or is older than two intervals.",
        "Check the `--backup-dir` disk, and make a manual backup.",
    ),
    Kind.CERTIFICATE: (
        f"A member's certificate expires within {EXPIRY_WARNING_DAYS} days, or has expired.",
        "[Renew it](../operations/tls.md#renewing-certificates).",
    ),
    Kind.EXPOSED: (
        "Other users can read a node's data directory.",
        "Run `chmod 700` on [the directory](../internals/disk.md#permissions).",
    ),
    Kind.CLOCK: (
        f"A node's clock is over {CLOCK_SECONDS:g} s off from the other nodes', or a worker's "
        "[clock](schedules.md#clocks) is over a minute ahead. A node's clock affects only "
        "certificates and log timestamps.",
        "Correct the clock with `timedatectl` or `chronyc`.",
    ),
    Kind.TLS: (
        "The doctor's TLS handshake with a node failed.",
        "Check whether the endpoint needs `https://`. Also check `--ca`, `--cert` and `--key`.",
    ),
    Kind.UNAUTHORIZED: (
        "The doctor has no valid token.",
        "Pass a `read` token with `--token-file`.",
    ),
    Kind.UNREACHABLE: (
        "Nothing responds at an endpoint, or an `--engine` process cannot use etcd.",
        "Check that the address is correct and the node is running.",
    ),
}


def findings() -> str:
    require_described(Kind, _FINDINGS, "docs/generate/doctor.py")
    return table(("finding", "meaning", "remedy"), [(kind, *_FINDINGS[kind]) for kind in Kind])
