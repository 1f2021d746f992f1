"""Run it: ``python -m tests.long.partitions [SCENARIO...]``; ``--help`` lists the scenarios."""

from __future__ import annotations

import argparse
import random
import sys

from tests.long.partitions import balance, crashes, faults, restarts, scale, takeover
from tests.long.partitions.scenarios import Scenario, run_scenarios
from tests.long.partitions.worker import KINDS

SCENARIOS = {
    "takeover": Scenario(
        takeover.options(True), lambda it, asked: takeover.measure(it, asked.kills)
    ),
    "expiry": Scenario(
        takeover.options(False), lambda it, asked: takeover.measure(it, asked.joins)
    ),
    "restart": Scenario(restarts.OPTIONS, lambda it, asked: restarts.restart(it)),
    "join": Scenario(restarts.OPTIONS, lambda it, asked: restarts.join(it, asked.joins)),
    "scale": Scenario(scale.OPTIONS, lambda it, asked: scale.measure(it, asked.joins)),
    "balance": Scenario(balance.OPTIONS, lambda it, asked: balance.measure(it)),
    "bad": Scenario(crashes.BAD_OPTIONS, lambda it, asked: crashes.bad_partition(it)),
    "crashing": Scenario(crashes.OPTIONS, lambda it, asked: crashes.crashing_worker(it)),
    "faults": Scenario(
        faults.OPTIONS, lambda it, asked: faults.run(it, asked.faults, asked.seed, asked.rate)
    ),
}


def main(arguments: list[str]) -> None:
    """End the process with 0 if nothing is wrong, otherwise with 1."""
    parser = argparse.ArgumentParser(prog="python -m tests.long.partitions", description=__doc__)
    parser.add_argument("--kills", type=int, default=200, help="in the scenario takeover")
    parser.add_argument("--joins", type=int, default=10, help="in expiry, join and scale")
    parser.add_argument("--faults", type=int, default=2000, help="in the scenario faults")
    parser.add_argument("--rate", type=float, default=5.0, help="faults per second")
    parser.add_argument("--seed", type=int, default=random.randrange(2**31))
    parser.add_argument("--client", choices=KINDS, default="", help="default: all three, mixed")
    run_scenarios("tests.long.partitions", SCENARIOS, parser, arguments)


if __name__ == "__main__":
    main(sys.argv[1:])
