"""The findings of ``uring doctor``: what each one means, and its remedy."""

from docs.generate.markdown import require_described, size, table
from uring.client.partitions.partitions import FAILURES_REPORTED
from uring.diagnosis import members
from uring.diagnosis.diagnose import CLOCK_SECONDS
from uring.diagnosis.findings import Kind
from uring.diagnosis.unserved_work import STOP_SECONDS
from uring.inputs.reloading import EXPIRY_WARNING_DAYS
from uring.partitions.views import BEGIN_BY_LOAD_SECONDS, BEGIN_SECONDS
from uring.recipes.retries import SUSPECT_CRASHES
from uring.recipes.schedules.views import OVERDUE_SECONDS

_FINDINGS = {
    Kind.CONFIGURATION: (
        "The node cannot start with its options or files.",
        "Correct what the doctor names, and try `--check-config`.",
    ),
    Kind.DIRECTORY: (
        "The node cannot use its data directory.",
        "Check its path, its owner and its permissions.",
    ),
    Kind.PORT_TAKEN: (
        "Another process uses the port of a node. The doctor names it if `/proc` shows it, as it "
        "always does for root.",
        "Choose another `--endpoint`. If the process is a proxy, check the node behind it.",
    ),
    Kind.WRONG_CLUSTER: (
        "The endpoints belong to several clusters, or a `--peer` belongs to another cluster.",
        "Use the endpoints or peers that the doctor shows.",
    ),
    Kind.WRONG_DISK: (
        "A node has stopped serving, because it or other members run on an old or copied disk.",
        "[Compare the members](../operations/emergencies.md#when-a-disk-is-wrong), and delete "
        "nothing before that.",
    ),
    Kind.NO_QUORUM: (
        "Too few voters run and reach each other, so nothing can be written.",
        "Start the voters that the doctor names. If their data is lost, "
        "[recover the cluster](../operations/lost-quorum.md).",
    ),
    Kind.NO_LEADER: (
        "Enough voters run, but none of them is the leader.",
        "Run the doctor again, because an election takes a second or two. Then look for a slow "
        "disk, or a network that loses packets.",
    ),
    Kind.WIPED: (
        "A member was started without its data. With `--bootstrap`, it may have created another "
        "cluster.",
        "Mount its disk, or [remove the member and add it again]"
        "(../operations/members.md#a-member-that-lost-its-disk).",
    ),
    Kind.ID_TAKEN: (
        "A node has the `--id` of another node.",
        "Give the new node an ID of its own.",
    ),
    Kind.NOT_A_MEMBER: (
        "A node runs, but was not added to the cluster, or was removed.",
        "[Add it](../operations/members.md), or stop it.",
    ),
    Kind.REFUSED: (
        "Nodes refuse each other, because their secrets, certificates or versions do not match.",
        "Change what the doctor shows.",
    ),
    Kind.CONNECTION_LIMIT: (
        "A node refuses new clients: it has too many connections, or too many from one address.",
        "Find the program that opens them, or raise the [limit](limits.md#adjustable-limits).",
    ),
    Kind.ALARM: (
        "The data is in etcd, which has raised the alarm CORRUPT.",
        "Replace the damaged member of etcd, and run `etcdctl alarm disarm`.",
    ),
    Kind.SLOW_DISK: (
        f"A synced write takes {members.SLOW_MS:g} ms or more, or does not end.",
        "If the node leads, transfer the leadership. Look for other programs that use the disk.",
    ),
    Kind.DISK_FULL: (
        "The quota is used up, or the free space is less than twice the reserve, less than "
        f"{size(members.FREE_MIN)}, or less than both {members.FREE_SHARE * 100:g} % of the disk "
        f"and {size(members.FREE_ENOUGH)}.",
        "[Make room](../operations/emergencies.md#when-the-disk-fills-up).",
    ),
    Kind.UNSERVED: (
        "Some partitions, or some vnodes of the ring, have no running worker.",
        "Start the workers that the doctor names.",
    ),
    Kind.SET_ASIDE: (
        "The work on a partition ends the process of each worker that gets it.",
        "Find the cause in the logs of the workers. `uring partitions pause` prevents retries, and "
        "`resume` retries at once.",
    ),
    Kind.CRASHING: (
        "A worker has crashed repeatedly, and gets no partitions until it has stayed up.",
        "Find the cause in its log.",
    ),
    Kind.PAUSED: ("An operator has paused partitions.", "`uring partitions resume`"),
    Kind.IDLE: (
        "A worker owns partitions and does not work on them: it has not begun within "
        f"{BEGIN_SECONDS:g} s ({BEGIN_BY_LOAD_SECONDS:g} s with balancing by load), its work has "
        f"failed {FAILURES_REPORTED} times in a row, or its key was imported.",
        "Read the log of the worker, and restart it.",
    ),
    Kind.SEVERAL_OWNERS: (
        "The keys of partitions were changed, so that some have more than one owner.",
        "Wait: they are assigned anew when these owners have stopped.",
    ),
    Kind.NOT_STOPPING: (
        f"A partition should have moved {STOP_SECONDS:g} s ago, but its worker has not ended the "
        "work.",
        "Restart this worker. The option `stop_within` prevents the problem.",
    ),
    Kind.NOT_DRAINING: (
        "Drained workers keep their partitions, because no other worker can take them.",
        "Start another worker, or use `uring partitions undrain`.",
    ),
    Kind.TOO_HEAVY: (
        "One partition has more load than a worker should have.",
        "`uring partitions resize`. If one key causes the load, divide its work among keys.",
    ),
    Kind.OLD_KEEPER: (
        "On etcd, a process of an older release assigns the partitions. Loads are not balanced, "
        "crashes are not contained, and pauses have no effect.",
        "Upgrade and restart all programs that use partitions on this etcd.",
    ),
    Kind.CRASHING_JOB: (
        f"The process of a schedule or a timer has ended in at least {SUSPECT_CRASHES} attempts in "
        "a row.",
        "Read the logs of the process and of its kernel. `uring schedules pause` or "
        "`uring timers cancel` prevents further attempts.",
    ),
    Kind.HANGING_JOB: (
        "The last run has passed its `time_limit`, or the run of a recurring timer makes its next "
        "one late.",
        "Find what the job waits for. A thread that hangs ends only with its process.",
    ),
    Kind.OVERDUE: (
        f"A run of a schedule, or a timer, is {OVERDUE_SECONDS} s late: no process runs it, the "
        "previous run has not ended, or all workers are busy.",
        "Start a process, end the job that hangs, or remove what is not needed.",
    ),
    Kind.FAILED_RUN: (
        "The last run of a schedule or a timer has failed.",
        "Remove the cause. Then use `uring schedules run`, or set the timer again.",
    ),
    Kind.LAGGING: (
        "A member does not answer and lacks entries, or is slow to apply them.",
        "If the process is suspended, continue it. Otherwise, check the network.",
    ),
    Kind.MEMBER_DOWN: (
        "The other members do not reach a member.",
        "Start it with the command that the doctor shows, or check the network.",
    ),
    Kind.NOT_RUNNING: (
        "The node whose options the doctor was given does not run.",
        "Start it with the command that the doctor shows.",
    ),
    Kind.FOREIGN_BACKUPS: (
        "A member's `--backup-dir` has backups of a cluster that this one was not restored from. "
        "The node may have lost its disk and founded an empty cluster.",
        "Mount its disk, [restore](../operations/backups.md#restoring-a-backup) the other "
        "cluster's backup, or move those files away.",
    ),
    Kind.FAILING_BACKUPS: (
        "A member's last periodic backup failed, hangs, or is older than two intervals.",
        "Check the disk of `--backup-dir`, and run `uring backup` meanwhile.",
    ),
    Kind.CERTIFICATE: (
        f"A certificate of a member expires within {EXPIRY_WARNING_DAYS} days, or has expired.",
        "[Renew it](../operations/tls.md#renewing-certificates).",
    ),
    Kind.EXPOSED: (
        "Other users of the machine can read the data directory of a node.",
        "Run `chmod 700` on [the directory](../internals/disk.md#permissions).",
    ),
    Kind.CLOCK: (
        f"The clock of a machine differs by more than {CLOCK_SECONDS:g} s from most others. This "
        "affects certificates and the times in logs, but not the cluster. Or a worker's "
        "[clock](schedules.md#clocks) is more than a minute ahead.",
        "Use `timedatectl` or `chronyc`.",
    ),
    Kind.TLS: (
        "The doctor cannot connect to a node because of TLS.",
        "Check `https://` in the endpoint, and `--ca`, `--cert` and `--key`.",
    ),
    Kind.UNAUTHORIZED: (
        "The cluster needs a token, and the doctor has no valid one.",
        "Use `--token-file` with a token of the role `read`.",
    ),
    Kind.UNREACHABLE: (
        "Nothing answers at an endpoint, or a process with `--engine` cannot use etcd.",
        "Check the address, and whether the node runs.",
    ),
}


def findings() -> str:
    require_described(Kind, _FINDINGS, "docs/generate/doctor.py")
    return table(("finding", "meaning", "remedy"), [(kind, *_FINDINGS[kind]) for kind in Kind])
