"""Measure how long the largest requests delay another client of the same node."""

from __future__ import annotations

import argparse
import sys
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from tests.long.limits.probe import probing
from tests.long.limits.scenarios import KILLING, SCENARIOS, Target
from tests.support.nodes import running_nodes
from tests.support.waiting import wait_until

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
    """Print the figures of one request, and tell whether they are within the targets."""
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
    print(line + (f"  MISSED: {', '.join(missed)}" if missed else ""), flush=True)
    return not missed


def main():
    parser = argparse.ArgumentParser(prog="tox -e limits --", description=__doc__)
    parser.add_argument("scenarios", nargs="*", metavar="|".join(SCENARIOS))
    parser.add_argument("--keys", type=int, default=1_000_000)
    parser.add_argument("--leases", type=int, default=100_000)
    arguments = parser.parse_args()
    if unknown := set(arguments.scenarios) - set(SCENARIOS):
        parser.error(f"there is no scenario {', '.join(sorted(unknown))}")
    passed = []
    with tempfile.TemporaryDirectory() as path, running_nodes(Path(path), 3) as servers:
        Target(servers[0], 0).fill("key/", arguments.keys)
        for name in arguments.scenarios or SCENARIOS:
            follower, _, leader = sorted(servers, key=lambda each: each.is_leader())
            scenario = SCENARIOS[name]
            for title, request in scenario(Target(leader, arguments.leases)):
                passed.append(measure(title, request, leader, scenario in KILLING and follower))
    return 0 if all(passed) else 1


if __name__ == "__main__":
    sys.exit(main())
