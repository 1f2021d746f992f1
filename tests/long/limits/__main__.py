"""Measure how long the largest requests delay another client of the same node.

All three nodes apply a request at the same moment.  With fewer CPUs than nodes, they wait for each
other, which nodes on machines of their own do not.  So the targets exclude the time in which the
measured node waits for a CPU.  Its waits for the disk, the GIL and the other nodes still count.
"""

import time
from concurrent.futures import ThreadPoolExecutor
from functools import partial

from tests.long.deployment import run_deployed
from tests.long.limits import rings
from tests.long.limits.probe import probing, queued_seconds, unqueued_clock
from tests.long.limits.scenarios import KILLING, SCENARIOS, Target
from tests.long.runner import Parser
from tests.support.waiting import wait_until
from uring.core.keyspace.limits import TXN_KEYS_MAX

DELAY_SECONDS_MAX = 0.5
RESTART_SECONDS_MAX = 15
KILLED_AFTER_SECONDS = 6


def restart(server):
    """Kill a node while it is busy, and return the seconds until it serves again.

    The first result excludes its waits for a CPU, and the second includes them.
    """
    time.sleep(KILLED_AFTER_SECONDS)
    server.kill()
    began = time.monotonic()
    server.start()
    wait_until(server.is_healthy, "the killed node does not serve again", 120)
    elapsed = time.monotonic() - began
    return elapsed - queued_seconds(server.pid), elapsed


def measure(title, request, leader, killed):
    """Return the figures of one request, and whether they are within the targets."""
    term = leader.call("maintenance/status")["raftTerm"]
    clock = partial(unqueued_clock, leader.pid)
    with probing(leader.address, clock) as waits, ThreadPoolExecutor(1) as pool:
        restarted = killed and pool.submit(restart, killed)
        began = time.monotonic()
        request()
        seconds = time.monotonic() - began
    line = (
        f"{title:34} {seconds:5.1f} s, longest delay {waits.longest * 1000:4.0f} ms "
        f"({waits.longest_elapsed * 1000:4.0f} elapsed)"
    )
    problems = {
        "delay": waits.longest > DELAY_SECONDS_MAX,
        "errors": waits.failures,
        "election": leader.call("maintenance/status")["raftTerm"] != term,
    }
    if restarted:
        downtime, elapsed = restarted.result()
        line += f", a killed node serves after {downtime:.1f} s ({elapsed:.1f} elapsed)"
        problems["restart"] = downtime > RESTART_SECONDS_MAX
    missed = [name for name, is_missed in problems.items() if is_missed]
    return line + (f"  MISSED: {', '.join(missed)}" if missed else ""), not missed


def checks(site, asked):
    if "rings" in asked.scenarios:
        yield from rings.checks(site.directory)
    nodes = site.nodes
    scenarios = [SCENARIOS[name] for name in asked.scenarios if name != "rings"]
    if scenarios:
        Target(nodes[0], 0).fill("key/", asked.keys)
    for scenario in scenarios:
        follower, _, leader = sorted(nodes, key=lambda each: each.is_leader())
        for title, request in scenario(Target(leader, asked.leases)):
            yield measure(title, request, leader, scenario in KILLING and follower)


if __name__ == "__main__":
    parser = Parser(__doc__, ["rings", *SCENARIOS])
    parser.add_argument("--keys", type=int, default=1_000_000, help=f"more than {TXN_KEYS_MAX}")
    parser.add_argument("--leases", type=int, default=100_000)
    asked = parser.parse_args()
    if "reads" in asked.scenarios and asked.keys <= TXN_KEYS_MAX:
        parser.error(f"--keys must exceed {TXN_KEYS_MAX}, so that transactions reach their limit")
    run_deployed(["limits"], lambda _, site: checks(site, asked))
