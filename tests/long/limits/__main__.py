"""Measure how long the largest requests delay another client of the same node."""

import time
from concurrent.futures import ThreadPoolExecutor

from tests.long.deployment import run_deployed
from tests.long.limits import rings
from tests.long.limits.probe import probing
from tests.long.limits.scenarios import KILLING, SCENARIOS, Target
from tests.long.runner import Parser
from tests.support.waiting import wait_until
from uring.core.keyspace.limits import TXN_KEYS_MAX

DELAY_SECONDS_MAX = 0.5
RESTART_SECONDS_MAX = 15
KILLED_AFTER_SECONDS = 6


def restart(server):
    """Kill a node while it is busy, and return the seconds until it serves again."""
    time.sleep(KILLED_AFTER_SECONDS)
    server.kill()
    began = time.monotonic()
    server.start()
    wait_until(server.is_healthy, "the killed node does not serve again", 120)
    return time.monotonic() - began


def measure(title, request, leader, killed):
    """Return the figures of one request, and whether they are within the targets."""
    term = leader.call("maintenance/status")["raftTerm"]
    with probing(leader.address) as (longest, failures), ThreadPoolExecutor(1) as pool:
        restarted = killed and pool.submit(restart, killed)
        began = time.monotonic()
        request()
        seconds = time.monotonic() - began
    line = f"{title:30} {seconds:6.1f} s, longest delay {longest.value * 1000:5.0f} ms"
    problems = {
        "delay": longest.value > DELAY_SECONDS_MAX,
        "errors": failures.value,
        "election": leader.call("maintenance/status")["raftTerm"] != term,
        "restart": restarted and restarted.result() > RESTART_SECONDS_MAX,
    }
    if restarted:
        line += f", a killed node serves after {restarted.result():.1f} s"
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
