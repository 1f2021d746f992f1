"""Upgrade three nodes from each release while clients of both versions use them."""

import sys
from itertools import product
from pathlib import Path

from twisted.internet.task import react

from tests.long.runner import Parser, Report, none_of
from tests.long.upgrade.programs import RELEASES, install_release
from tests.long.upgrade.scenario import Upgrade

SCENARIOS = {
    "log": (),
    "snapshots": ("--snapshot-entries", "50", "--trailing-entries", "10"),
}
"""How a restarted node catches up, and the options of the nodes for this."""


async def main(reactor):
    parser = Parser(__doc__, SCENARIOS)
    parser.add_argument(
        "--release", action="append", choices=RELEASES, help="can be repeated; default: all"
    )
    parser.add_argument(
        "--environments",
        type=Path,
        default=Path(sys.prefix) / "releases",
        help="the folder in which the releases are installed; default: within this environment",
    )
    asked = parser.parse_args()
    releases = {
        commit: install_release(commit, asked.environments.absolute() / commit)
        for commit in asked.release or RELEASES
    }
    with Report() as report:
        for commit, name in product(releases, asked.scenarios):
            with report.scenario(f"{commit}-{name}") as directory:
                release = releases[commit], RELEASES[commit]
                figures, wrong = await Upgrade(reactor, directory, *release, SCENARIOS[name]).run()
                print(*figures, sep="\n")
                report.check([none_of("violations", wrong)])


if __name__ == "__main__":
    react(main)
