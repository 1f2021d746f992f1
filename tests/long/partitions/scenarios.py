"""Runs scenarios from the command line, each with its own cluster."""

from __future__ import annotations

import argparse
import shutil
import sys
import tempfile
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import Any

from attrs import evolve, frozen
from twisted.internet.task import react

from contrib import sandbox
from tests.long.partitions.worker import Options
from tests.long.partitions.workers import Workers


@frozen
class Scenario:
    options: Options
    run: Callable[[Workers, Any], Awaitable[tuple[list[str], list[str]]]]
    """Returns figures, and what is wrong."""


def run_scenarios(
    module: str,
    scenarios: dict[str, Scenario],
    parser: argparse.ArgumentParser,
    arguments: list[str],
) -> None:
    """Exit with 0 if nothing is wrong, otherwise with 1."""
    parser.add_argument("scenarios", nargs="*", metavar="SCENARIO", help=", ".join(scenarios))
    parser.set_defaults(client="")
    asked = parser.parse_args(arguments)
    if unknown := set(asked.scenarios) - scenarios.keys():
        parser.error(f"there is no scenario {', '.join(unknown)}")
    if not sandbox.is_inside() and not sandbox.lacking():  # its end is the end of all processes
        sys.exit(sandbox.run_inside(module, arguments))
    if sandbox.is_inside():
        sandbox.run("ip", "link", "set", "lo", "up")
    found: list[str] = []
    directory = Path(tempfile.mkdtemp(prefix=f"uring-{module.rpartition('.')[2]}-"))
    print(f"logs: {directory}", flush=True)

    async def run(reactor: Any) -> None:
        for name in asked.scenarios or scenarios:
            scenario = scenarios[name]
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
