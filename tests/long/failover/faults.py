"""The times that clients wait when nodes are silent, or cut off from the other nodes."""

import subprocess
import sys
import time
from functools import partial

from tests.long.failover.cluster import KINDS, PATIENCE, RelayedCluster, recovered

TTL = 2.0
"""The lease of the holders.  The default of ten seconds would survive a slow fail-over."""
OUTAGE_TTL = 5.0
HOLDER = """
import sys, time
from uring.client.sync import Client
with Client(*sys.argv[2:]).lock(sys.argv[1], ttl=60, witness=True):
    time.sleep(1)
    print(flush=True)
    time.sleep(60)
"""
FAULTS = {
    "stopped": RelayedCluster.pause,
    "silent": RelayedCluster.drop,
    "cut off": RelayedCluster.cut_off,
}


def measure(cluster, report, asked):
    victims = ["a follower", "the leader", *(["two followers"] if cluster.size > 3 else [])]
    runs = {
        f"{who} {name}": partial(_lose, who=who, fault=fault)
        for who in victims
        for name, fault in FAULTS.items()
    }
    for name, run in (runs | {"an outage longer than the TTL": _outage}).items():
        if asked.only in name:
            print(f"\n{cluster.size} nodes, {name}")
            run(cluster, report, f"{name}/")
            cluster.close_users()


def _lose(cluster, report, prefix, who, fault):
    """Each client begins at the lost nodes, and has one job."""
    leader, followers = cluster.roles()
    lost = {"a follower": followers[:1], "the leader": [leader]}.get(who, followers[:2])
    healthy = cluster.servers[followers[-1]].address
    other = cluster.user("blocking", [healthy])

    def users(first=lost):
        return {kind: cluster.user(kind, cluster.endpoints(first, kind)) for kind in KINDS}

    writers = {"a write": users()}
    if leader in lost:
        writers["a write at a follower"] = users(followers[:1])
    watches = {kind: user.watch(f"{prefix}news") for kind, user in users().items()}
    # Without a leader, no lease can be renewed.
    ttl = 10.0 if leader in lost else TTL
    held = {kind: user.hold(f"{prefix}held-{kind}", ttl) for kind, user in users().items()}
    gates = [other.hold(prefix + kind, 60) for kind in KINDS]
    waiters = {
        kind: cluster.timed(partial(it.hold, prefix + kind, 60)) for kind, it in users().items()
    }
    recovered(lambda: len(list(other.client.keys(prefix))) == 3 * len(KINDS))
    hangs = leader not in lost and fault is not RelayedCluster.cut_off
    worker = _start_holder(f"{prefix}witness", cluster.endpoints(lost)) if hangs else None
    for user in [user for group in writers.values() for user in group.values()]:
        _put(user)

    fault(cluster, lost)
    began = time.monotonic()
    writes = {
        what: {kind: cluster.timed(partial(_put, user)) for kind, user in group.items()}
        for what, group in writers.items()
    }
    reads = {kind: cluster.timed(partial(_read, each)) for kind, each in watches.items()}
    new = _new_clients(cluster, lost, other, worker, f"{prefix}witness") if hangs else {}
    prober = cluster.user("blocking", [healthy], timeout=0.1, retry=False)
    recovered(lambda: prober.client.put(f"{prefix}news", "1"))
    outage = time.monotonic() - began
    for gate in gates:
        gate.release()

    def seconds(futures):
        return {kind: each.result() - began for kind, each in futures.items()}

    if leader in lost:
        print(f"  the cluster takes writes after {outage:.2f} s")
    for what, futures in writes.items():
        report.row(what, seconds(futures), outage + 1.5 if leader in lost else 2)
    report.row("a watch", seconds(reads), 5)
    report.row("a waiter", seconds(waiters), 5)
    if hangs:
        report.row("a new client", seconds(new), 0.5 + 0.5 * len(lost))
        started = time.monotonic()
        command = [sys.executable, "-m", "uring", "-e", ",".join(cluster.endpoints(lost))]
        subprocess.run([*command, "put", "a", "b"], check=True, stdout=subprocess.DEVNULL)
        report.row("uring put", {"": time.monotonic() - started}, 0.5 + 0.5 * len(lost))
    time.sleep(max(0.0, began + min(ttl, 5) + 1 - time.monotonic()))
    report.row(f"lost leases of {ttl:g} s", {kind: not it.is_held for kind, it in held.items()}, 0)
    cluster.heal()


def _put(user):
    user.client.put("a", "b")


def _read(watch):
    if watch.read(PATIENCE) is None:
        raise TimeoutError("the watch has got nothing")


def _start_holder(name, endpoints):
    worker = subprocess.Popen([sys.executable, "-c", HOLDER, name, *endpoints], stdout=-1)
    with worker.stdout:
        worker.stdout.readline()
    return worker


def _new_clients(cluster, lost, other, worker, name):
    """The witness of the killed worker is a new client, too: it frees the worker's lock."""
    worker.kill()
    worker.wait()
    users = [cluster.user(kind, cluster.endpoints(lost, kind)) for kind in KINDS]
    futures = {user.kind: cluster.timed(partial(_put, user)) for user in users}
    return futures | {"witness": cluster.timed(partial(other.hold, name, 60))}


def _outage(cluster, report, prefix):
    """A leader of each kind of client loses its lease, and is elected again."""
    cluster.roles()
    elected, elections = {kind: [] for kind in KINDS}, []

    def run(user):
        def lead(leadership):
            elected[user.kind].append(time.monotonic())
            return leadership.wait_lost()

        election = user.client.election(prefix + user.kind, ttl=OUTAGE_TTL)
        elections.append(election)
        election.run(user.flavour.work(lead))

    for kind in KINDS:
        cluster.timed(partial(run, cluster.user(kind, cluster.endpoints([0], kind))))
    recovered(lambda: all(elected.values()))
    cluster.pause(range(cluster.size))
    time.sleep(OUTAGE_TTL + 1)
    cluster.heal()
    began = time.monotonic()
    recovered(lambda: all(len(times) > 1 for times in elected.values()))
    report.row("an election", {kind: times[1] - began for kind, times in elected.items()}, 3)
    for election in elections:
        election.stop()
