"""Upgrade three nodes from the previous release while clients of both versions use them."""

from __future__ import annotations

import argparse
import shutil
import sys
import tempfile
from pathlib import Path

from twisted.internet.defer import Deferred
from twisted.internet.task import react

from tests.upgrade.programs import RELEASE, install_release
from tests.upgrade.scenario import Upgrade

SCENARIOS = {
    "log": (),
    "snapshots": ("--snapshot-entries", "50", "--trailing-entries", "10"),
}
"""How a restarted node catches up, and the options of the nodes for this."""


def main(arguments):
    """End the process with 0 if nothing is wrong, otherwise with 1."""
    parser = argparse.ArgumentParser(prog="python -m tests.upgrade", description=__doc__)
    parser.add_argument("scenarios", nargs="*", metavar="SCENARIO", help=", ".join(SCENARIOS))
    parser.add_argument(
        "--environment",
        type=Path,
        default=Path(sys.prefix) / f"release-{RELEASE}",
        help="where the release is installed; default: within this environment",
    )
    asked = parser.parse_args(arguments)
    if unknown := set(asked.scenarios) - SCENARIOS.keys():
        parser.error(f"there is no scenario {', '.join(unknown)}")
    release = install_release(asked.environment.absolute())
    directory = Path(tempfile.mkdtemp(prefix="uring-upgrade-"))
    print(f"logs: {directory}", flush=True)

    async def run(reactor):
        found = []
        for name in asked.scenarios or SCENARIOS:
            upgrade = Upgrade(reactor, directory / name, release, SCENARIOS[name])
            figures, wrong = await upgrade.run()
            for line in [*figures, *(f"WRONG: {each}" for each in wrong[:20])]:
                print(f"{name}: {line}", flush=True)
            found += wrong
        if found:
            raise SystemExit(1)
        shutil.rmtree(directory)

    react(lambda reactor: Deferred.fromCoroutine(run(reactor)))  # ends this process


if __name__ == "__main__":
    main(sys.argv[1:])
