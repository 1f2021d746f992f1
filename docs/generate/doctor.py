"""The findings of ``uring doctor``: what each one means, and its remedy."""

from docs.generate.markdown import require_described, size, table
from uring.client.partitions.partitions import FAILURES_REPORTED
from uring.diagnosis import members
from uring.diagnosis.diagnose import CLOCK_SECONDS
from uring.diagnosis.findings import Kind
from uring.diagnosis.partitions_and_rings import STOP_SECONDS
from uring.inputs.reloading import EXPIRY_WARNING_DAYS
from uring.partitions.views import BEGIN_BY_LOAD_SECONDS, BEGIN_SECONDS
from uring.recipes.retry_rules import SUSPECT_CRASHES
from uring.recipes.schedules.views import OVERDUE_SECONDS

_FINDINGS = {
    Kind.CONFIGURATION: (
        "The node cannot start with its options or files.",
        "Fix what the doctor reports, and try `--check-config`.",
    ),
    Kind.DIRECTORY: (
        "The node cannot use its data directory.",
        "Check its path, owner and permissions.",
    ),
    Kind.PORT_TAKEN: (
        "Another process uses the node's port. The doctor names it if `/proc` shows it, as it "
        "always does for root.",
        "Choose another `--endpoint`. If the process is a proxy, check the node behind it.",
    ),
    Kind.WRONG_CLUSTER: (
        "The endpoints belong to several clusters, or a `--peer` belongs to another cluster.",
        "Use the endpoints or peers that the doctor shows.",
    ),
    Kind.WRONG_DISK: (
        "A node stopped serving because it or another member runs on an old or cloned disk.",
        "[Compare the members](../operations/emergencies.md#when-a-disk-is-wrong) before "
        "deleting anything.",
    ),
    Kind.NO_QUORUM: (
        "The cluster has no quorum, so writes fail.",
        "Start the listed voters. If their data is lost, [recover the "
        "cluster](../operations/lost-quorum.md).",
    ),
    Kind.NO_LEADER: (
        "There is a quorum, but no leader.",
        "Rerun the doctor: an election takes a second or two. Then look for a slow disk or "
        "packet loss.",
    ),
    Kind.WIPED: (
        "A member was started without its data. With `--bootstrap`, it may have created another "
        "cluster.",
        "Mount its disk, or [remove the member and add it again]"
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
        "Find the program that opens them, or raise the [limit](limits.md#adjustable-limits).",
    ),
    Kind.ALARM: (
        "etcd, which stores the data, has raised the CORRUPT alarm.",
        "Replace the damaged etcd member, and run `etcdctl alarm disarm`.",
    ),
    Kind.SLOW_DISK: (
        f"A synced write takes {members.SLOW_MS:g} ms or more, or hangs.",
        "Transfer leadership away from the node. Look for other programs using the disk.",
    ),
    Kind.DISK_FULL: (
        "The quota is used up, or free space is below twice the reserve, below "
        f"{size(members.FREE_MIN)}, or below both {members.FREE_SHARE * 100:g} % and "
        f"{size(members.FREE_ENOUGH)}.",
        "[Make room](../operations/emergencies.md#when-the-disk-fills-up).",
    ),
    Kind.UNSERVED: (
        "Some partitions or vnodes have no running worker.",
        "Start the listed workers.",
    ),
    Kind.SET_ASIDE: (
        "A partition crashes every worker that gets it.",
        "Check the workers' logs. `uring partitions pause` prevents retries; `resume` retries "
        "immediately.",
    ),
    Kind.CRASHING: (
        "A worker keeps crashing, and gets no partitions until it stays up.",
        "Check its log.",
    ),
    Kind.PAUSED: ("An operator has paused partitions.", "`uring partitions resume`"),
    Kind.IDLE: (
        "A worker owns partitions but is not working on them: it has not started within "
        f"{BEGIN_SECONDS:g} s ({BEGIN_BY_LOAD_SECONDS:g} s when balancing by load), its work has "
        f"failed {FAILURES_REPORTED} times in a row, or its key was imported.",
        "Check the worker's log, and restart it.",
    ),
    Kind.SEVERAL_OWNERS: (
        "Partition keys were modified, so some partitions have several owners.",
        "Wait: they are reassigned once these owners stop.",
    ),
    Kind.NOT_STOPPING: (
        f"A partition should have moved {STOP_SECONDS:g} s ago, but its work has not stopped.",
        "Restart the worker. `stop_within` prevents this.",
    ),
    Kind.NOT_DRAINING: (
        "Drained workers keep their partitions, because no other worker can take them.",
        "Start another worker, or run `uring partitions undrain`.",
    ),
    Kind.TOO_HEAVY: (
        "One partition's load exceeds a worker's fair share.",
        "`uring partitions resize`. If one key causes the load, split its work across keys.",
    ),
    Kind.OLD_KEEPER: (
        "On etcd, an older release is assigning the partitions, so load balancing, crash "
        "isolation and pauses do not work.",
        "Upgrade and restart all programs that use partitions on this etcd.",
    ),
    Kind.CRASHING_JOB: (
        f"A schedule's or timer's process died in at least {SUSPECT_CRASHES} consecutive attempts.",
        "Check the process and kernel logs. `uring schedules pause` or `uring timers cancel` "
        "prevents further attempts.",
    ),
    Kind.HANGING_JOB: (
        "The last run exceeded its `time_limit`, or a recurring timer's run is delaying the next.",
        "Find what blocks the job. Only killing the process stops a hung thread.",
    ),
    Kind.OVERDUE: (
        f"A schedule or timer is {OVERDUE_SECONDS} s late: no process runs it, the previous run "
        "is unfinished, or all workers are busy.",
        "Start a process, kill the hung job, or remove what is unused.",
    ),
    Kind.FAILED_RUN: (
        "A schedule's or timer's last run failed.",
        "Fix the cause. Then use `uring schedules run` or `uring timers retry`.",
    ),
    Kind.LAGGING: (
        "A member is unresponsive and missing entries, or is slow to apply them.",
        "Resume the process if it is suspended, or check the network.",
    ),
    Kind.MEMBER_DOWN: (
        "A member is unreachable from the others.",
        "Start it with the suggested command, or check the network.",
    ),
    Kind.NOT_RUNNING: (
        "The node whose options you passed is not running.",
        "Start it with the suggested command.",
    ),
    Kind.FOREIGN_BACKUPS: (
        "A member's `--backup-dir` has an unrelated cluster's backups. The node may have lost "
        "its disk and created an empty cluster.",
        "Mount its disk, [restore](../operations/backups.md#restoring-a-backup) the other "
        "cluster's backup, or move those files away.",
    ),
    Kind.FAILING_BACKUPS: (
        "A member's last periodic backup failed, hangs, or is older than two intervals.",
        "Check the `--backup-dir` disk, and run `uring backup` meanwhile.",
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
        f"A machine's clock differs by more than {CLOCK_SECONDS:g} s from most others. This "
        "affects certificates and log timestamps, but not the cluster. Or a worker's "
        "[clock](schedules.md#clocks) is more than a minute ahead.",
        "Use `timedatectl` or `chronyc`.",
    ),
    Kind.TLS: (
        "TLS prevents the doctor from connecting to a node.",
        "Check `https://` in the endpoint, and `--ca`, `--cert` and `--key`.",
    ),
    Kind.UNAUTHORIZED: (
        "The doctor has no valid token.",
        "Pass a `read` token with `--token-file`.",
    ),
    Kind.UNREACHABLE: (
        "Nothing responds at an endpoint, or an `--engine` process cannot use etcd.",
        "Check the address, and that the node is running.",
    ),
}


def findings() -> str:
    require_described(Kind, _FINDINGS, "docs/generate/doctor.py")
    return table(("finding", "meaning", "remedy"), [(kind, *_FINDINGS[kind]) for kind in Kind])
