"""Upgrade three nodes from the latest release while clients of both versions use them."""

import os
from pathlib import Path
from unittest.mock import patch

from twisted.internet.task import react

from tests.long.runner import Parser, Report, none_of
from tests.long.upgrade.scenario import Upgrade
from tests.releases.catalog import LATEST
from tests.releases.installation import ENVIRONMENTS, install_release
from uring.core.auth.tokens import digest, new_id_and_secret

TOKEN_ID, SECRET = new_id_and_secret()
SCENARIOS = {
    "log": (),
    "snapshots": ("--snapshot-entries", "50", "--trailing-entries", "10"),
    "tokens": (f"--initial-token={TOKEN_ID}:{digest(SECRET).hex()}",),
}
"""The nodes' options.  The first two differ in how a restarted node catches up."""
VARIABLES = {"tokens": {"URING_TOKEN": f"{TOKEN_ID}.{SECRET}", "URING_PEER_SECRET": SECRET[::-1]}}


async def main(reactor):
    parser = Parser(__doc__, SCENARIOS)
    parser.add_argument(
        "--environments",
        type=Path,
        default=ENVIRONMENTS,
        help="the folder in which the release is installed; default: within this environment",
    )
    asked = parser.parse_args()
    python = install_release(LATEST, asked.environments)
    with Report() as report:
        for name in asked.scenarios:
            variables = patch.dict(os.environ, VARIABLES.get(name, {}))
            with report.scenario(name) as directory, variables:
                upgrade = Upgrade(reactor, directory, LATEST, python, SCENARIOS[name])
                figures, wrong = await upgrade.run()
                print(*figures, sep="\n")
                report.check([none_of("violations", wrong)])


if __name__ == "__main__":
    react(main)
