"""Upgrade three nodes from each release while clients of both versions use them."""

from __future__ import annotations

import argparse
import shutil
import sys
import tempfile
from itertools import product
from pathlib import Path

from twisted.internet.task import react

from tests.long.upgrade.programs import RELEASES, install_release
from tests.long.upgrade.scenario import Upgrade

SCENARIOS = {
    "log": (),
    "snapshots": ("--snapshot-entries", "50", "--trailing-entries", "10"),
}
"""How a restarted node catches up, and the options of the nodes for this."""


def main(arguments):
    """End the process with 0 if nothing is wrong, otherwise with 1."""
    parser = argparse.ArgumentParser(prog="python -m tests.long.upgrade", description=__doc__)
    parser.add_argument("scenarios", nargs="*", metavar="SCENARIO", help=", ".join(SCENARIOS))
    parser.add_argument(
        "--release", action="append", choices=RELEASES, help="can be repeated; default: all"
    )
    parser.add_argument(
        "--environments",
        type=Path,
        default=Path(sys.prefix) / "releases",
        help="the folder in which the releases are installed; default: within this environment",
    )
    asked = parser.parse_args(arguments)
    if unknown := set(asked.scenarios) - SCENARIOS.keys():
        parser.error(f"there is no scenario {', '.join(unknown)}")
    releases = {
        commit: install_release(commit, asked.environments.absolute() / commit)
        for commit in asked.release or RELEASES
    }
    directory = Path(tempfile.mkdtemp(prefix="uring-upgrade-"))
    print(f"logs: {directory}", flush=True)

    async def run(reactor):
        found = []
        for commit, scenario in product(releases, asked.scenarios or SCENARIOS):
            name, options = f"{commit}-{scenario}", SCENARIOS[scenario]
            upgrade = Upgrade(
                reactor, directory / name, releases[commit], RELEASES[commit], options
            )
            figures, wrong = await upgrade.run()
            for line in [*figures, *(f"WRONG: {each}" for each in wrong[:20])]:
                print(f"{name}: {line}", flush=True)
            found += wrong
        if found:
            raise SystemExit(1)
        shutil.rmtree(directory)

    react(run)  # ends this process


if __name__ == "__main__":
    main(sys.argv[1:])
