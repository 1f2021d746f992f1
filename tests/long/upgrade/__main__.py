"""Upgrade three nodes from the latest release while clients of both versions use them."""

from itertools import product
from pathlib import Path

from twisted.internet.task import react

from tests.long.runner import Parser, Report, none_of
from tests.long.upgrade.scenario import Upgrade
from tests.releases.catalog import BY_NAME, RELEASES
from tests.releases.installation import ENVIRONMENTS, install_release

SCENARIOS = {
    "log": (),
    "snapshots": ("--snapshot-entries", "50", "--trailing-entries", "10"),
}
"""How a restarted node catches up, and the options of the nodes for this."""
ROLLING = [release.name for release in RELEASES if release.storage_format > 1]
"""The releases that can be upgraded node by node."""


async def main(reactor):
    parser = Parser(__doc__, SCENARIOS)
    parser.add_argument(
        "--release", action="append", choices=ROLLING, help="can be repeated; default: the latest"
    )
    parser.add_argument(
        "--environments",
        type=Path,
        default=ENVIRONMENTS,
        help="the folder in which the releases are installed; default: within this environment",
    )
    asked = parser.parse_args()
    releases = [BY_NAME[name] for name in asked.release or ROLLING[-1:]]
    pythons = {release: install_release(release, asked.environments) for release in releases}
    with Report() as report:
        for release, name in product(releases, asked.scenarios):
            with report.scenario(f"{release.name}-{name}") as directory:
                upgrade = Upgrade(reactor, directory, release, pythons[release], SCENARIOS[name])
                figures, wrong = await upgrade.run()
                print(*figures, sep="\n")
                report.check([none_of("violations", wrong)])


if __name__ == "__main__":
    react(main)
