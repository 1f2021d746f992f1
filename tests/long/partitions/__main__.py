"""Run it: ``python -m tests.long.partitions [SCENARIO...]``; ``--help`` lists the scenarios."""

from __future__ import annotations

import argparse
import random
import shutil
import sys
import tempfile
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import Any

from attrs import evolve, frozen
from twisted.internet.task import react

from contrib import sandbox
from tests.long.partitions import balance, crashes, faults, restarts, scale, takeover
from tests.long.partitions.worker import KINDS, Options
from tests.long.partitions.workers import Workers


@frozen
class Scenario:
    options: Options
    run: Callable[[Workers, Any], Awaitable[tuple[list[str], list[str]]]]
    """Returns figures, and what is wrong."""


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
    parser.add_argument("scenarios", nargs="*", metavar="SCENARIO", help=", ".join(SCENARIOS))
    parser.add_argument("--kills", type=int, default=200, help="in the scenario takeover")
    parser.add_argument("--joins", type=int, default=10, help="in expiry, join and scale")
    parser.add_argument("--faults", type=int, default=2000, help="in the scenario faults")
    parser.add_argument("--rate", type=float, default=5.0, help="faults per second")
    parser.add_argument("--seed", type=int, default=random.randrange(2**31))
    parser.add_argument("--client", choices=KINDS, default="", help="default: all three, mixed")
    asked = parser.parse_args(arguments)
    if unknown := set(asked.scenarios) - SCENARIOS.keys():
        parser.error(f"there is no scenario {', '.join(unknown)}")
    if not sandbox.is_inside() and not sandbox.lacking():  # its end is the end of all processes
        sys.exit(sandbox.run_inside("tests.long.partitions", arguments))
    if sandbox.is_inside():
        sandbox.run("ip", "link", "set", "lo", "up")
    found: list[str] = []
    directory = Path(tempfile.mkdtemp(prefix="uring-partitions-"))
    print(f"logs: {directory}", flush=True)

    async def run(reactor: Any) -> None:
        for name in asked.scenarios or SCENARIOS:
            scenario = SCENARIOS[name]
            workers = Workers(
                reactor, directory / name, evolve(scenario.options, kind=asked.client)
            )
            try:
                figures, wrong = await scenario.run(workers, asked)
            finally:
                await workers.end()
            for line in [*figures, *(f"WRONG: {each}" for each in wrong[:20])]:
                print(f"{name}: {line}", flush=True)
            found.extend(wrong)
        if found:
            raise SystemExit(1)
        shutil.rmtree(directory)

    react(run)  # ends this process


if __name__ == "__main__":
    main(sys.argv[1:])
