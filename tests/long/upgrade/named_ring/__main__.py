"""Upgrade a named ring's workers and nodes, while the workers keep writing."""

from pathlib import Path

from tests.long.runner import Parser, Report
from tests.long.upgrade.named_ring import rolling
from tests.long.upgrade.named_ring.site import Site
from tests.releases.catalog import LATEST
from tests.releases.installation import ENVIRONMENTS, install_release

SCENARIOS = {"rolling": rolling.on_nodes, "etcd": rolling.on_etcd}

if __name__ == "__main__":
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
            with report.scenario(name) as directory, Site(directory, python) as site:
                report.check(SCENARIOS[name](site))
