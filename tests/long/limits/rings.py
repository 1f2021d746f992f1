"""Operations on rings and partitions at the extremes of replicas, zones, weights and workers.

Delays are measured in the node's CPU time, so this needs no idle machine.  Each case has a node of
its own, because "mring" can be created only once.
"""

import json
import subprocess
import sys
import time
from functools import partial
from urllib.request import urlopen

from bench.cluster import cpu_seconds_of
from tests.long.limits.probe import probing
from tests.long.limits.scenarios import PATIENCE_SECONDS, Target
from tests.support.nodes import running_nodes
from tests.support.waiting import wait_until
from uring.core.mring.model import NODES_MAX
from uring.core.mring.plans import REPLICAS_MAX, WEIGHT_MAX

CPU_SECONDS_MAX = 0.2
READS = (("GET", "/kv/probe", None), ("GET", "/kv?prefix=probe&limit=500", None))


def post(node, path, /, **body):
    return json.loads(node.post(node.server.address, path, body))


def plan_and_commit(node, path, **change):
    post(node, f"{path}/commit", plan=post(node, f"{path}/plan", **change)["plan"])


def inspect(node, *paths):
    for path in (*paths, "/metrics", "/cluster/findings"):
        node.get(path)
    command = [sys.executable, "-m", "uring", "-e", node.server.address, "doctor"]
    doctor = subprocess.run(command, capture_output=True, check=False)
    assert "findings" in json.loads(doctor.stdout), doctor


def mring(node, size, replicas, workers, zones):
    post(node, "/mring", size=size, replicas=replicas)
    change = partial(plan_and_commit, node, "/mring")
    names = [f"w{number}" for number in range(workers - 1)]
    added = [{"name": name, "zone": f"z{number % zones}"} for number, name in enumerate(names)]
    with urlopen(f"http://{node.server.address}/watch?channel=mring"):  # so events are computed
        yield "add all but one", partial(change, add=added)
        yield "add one", partial(post, node, "/mring/node", node="last", zone="z0")
        yield "inspect", partial(inspect, node, "/mring/node", "/mring/handoff", "/mring/vnode/0")
        yield "plan a weight", partial(post, node, "/mring/plan", weights={"last": WEIGHT_MAX})
        yield "remove half", partial(change, remove=names[::2])


def named_ring(node, size, workers, absent):
    """The workers return to a cluster that has lost their ring, and recover it."""
    path = "/rings/users"
    leases = {f"w{number}": lease for number, lease in enumerate(node.grant(workers))}
    names = list(leases)
    members = [
        {"name": f"w{slot}", "instance": f"w{slot}", "slot": slot, "weight": 1, "ttl": 1}
        for slot in range(workers + absent)
    ]
    memory = {"origin": "lost/1", "revision": 1, "size": size, "hold": True, "members": members}

    def step(action, name, **body):
        post(node, f"{path}/worker/{action}", worker=name, lease=leases[name], **body)

    def join():
        for name in names:
            known = memory if name == "w0" else {**memory, "members": []}
            step("join", name, instance=name, ttl=1, weight=1, address="web:1", memory=known)

    def report():
        with urlopen(f"http://{node.server.address}{path}/state") as response:
            epoch = json.load(response)["record"]["epoch"]
        for slot, name in enumerate(names):  # neighbours have rival copies
            first = slot * size // workers
            end = min(size, (slot + 2) * size // workers)
            runs = [first, ["none"]], [end - first, ["held", 1]], [size - end, ["none"]]
            step("report", name, epoch=epoch, marks=[run for run in runs if run[0]])

    def recover():
        wait_until(lambda: not post(node, f"{path}/recover", force=True)["suspended"], "recovery")

    def abandon():
        node.commands([{"Revoke": {"lease": lease}} for lease in leases.values()])
        post(node, f"{path}/abandon", worker="w0")

    views = [path + each for each in ("", "/state", "/node", "/handoff", "/vnode/0")]
    yield "join", join
    yield "report", report
    yield "dry run", partial(post, node, f"{path}/recover", dry_run=True)
    yield "recover", recover
    yield "change a weight", partial(plan_and_commit, node, path, weights={"w0": WEIGHT_MAX})
    yield "remove half", partial(plan_and_commit, node, path, remove=names[1::2])
    yield "abandon", abandon
    yield "inspect", partial(inspect, node, *views)


def partitions(node, size, workers, balance):
    path = "/partitions/jobs"
    leases = node.grant(workers)

    def put(key, value, **more):
        return {"Put": {"key": f"partitions/jobs/{key}", "store": json.dumps(value), **more}}

    def worker(number, lease):
        weight = WEIGHT_MAX if number % 2 else 1
        about = {"name": f"w{number}", "weight": weight, "zone": f"z{number % 3}"}
        return put(f"workers/{lease}", {**about, "balance": balance}, lease=lease)

    def is_assigned():
        time.sleep(0.5)
        return node.count("partitions/jobs/owners/") == size

    def join():
        node.commands([put("count", size)])
        node.commands([worker(*each) for each in enumerate(leases)])
        wait_until(is_assigned, "an owner for each partition", PATIENCE_SECONDS)

    def pause():
        for action in ("pause", "resume"):
            post(node, f"{path}/{action}", partitions=list(range(0, size, 2)))

    yield "join", join
    yield "inspect", partial(inspect, node, path)
    yield "drain", partial(post, node, f"{path}/drain", worker="w1")
    yield "pause and resume", pause
    yield "lose half", partial(node.commands, [{"Revoke": {"lease": it}} for it in leases[1::2]])


CASES = (
    partial(mring, size=1024, replicas=2, workers=3, zones=2),
    partial(mring, size=4096, replicas=1, workers=NODES_MAX, zones=1),
    partial(mring, size=4096, replicas=REPLICAS_MAX, workers=REPLICAS_MAX + 2, zones=3),
    partial(mring, size=4096, replicas=REPLICAS_MAX, workers=NODES_MAX, zones=REPLICAS_MAX),
    # 4,095 vnodes and 490 partitions are too few to get a thread for their number alone.
    partial(named_ring, size=4095, workers=2, absent=0),
    partial(named_ring, size=4095, workers=100, absent=NODES_MAX - 100),
    partial(partitions, size=490, workers=490, balance="load"),
    partial(partitions, size=4096, workers=490, balance="count"),
    partial(partitions, size=4096, workers=NODES_MAX, balance="load"),
)


def checks(directory):
    for number, case in enumerate(CASES):
        name = " ".join([case.func.__name__, *(f"{key}={it}" for key, it in case.keywords.items())])
        with running_nodes(directory / f"rings-{number}", 1) as (server,):
            node = Target(server, 0)
            node.commands([{"Put": {"key": "probe", "store": ""}}])
            clock = partial(cpu_seconds_of, server.pid)
            for title, request in case(node):
                with probing(server.address, clock, READS) as waits:
                    began = clock()
                    request()
                line = (
                    f"{name}, {title}: {clock() - began:.1f} s of CPU time, "
                    f"longest delay {waits.longest * 1000:.0f} ms, {waits.failures} errors"
                )
                yield line, waits.longest <= CPU_SECONDS_MAX and not waits.failures
