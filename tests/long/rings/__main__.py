"""Run it: ``python -m tests.long.rings [SCENARIO...]``; ``--help`` lists the scenarios."""

from functools import partial

from tests.long.rings import faults, moves, recovery
from tests.long.rings.site import running_site
from tests.long.runner import Parser, Report

SCENARIOS = {
    "moves": partial(moves.run, changes=10),
    "etcd": partial(moves.run, changes=4),
    "faults": partial(faults.run, count=20),
    "restore": partial(recovery.run, restores=True, has_dead_worker=False),
    "restore-down": partial(recovery.run, restores=True, has_dead_worker=True),
    "empty": partial(recovery.run, restores=False, has_dead_worker=False),
    "empty-down": partial(recovery.run, restores=False, has_dead_worker=True),
}

if __name__ == "__main__":
    asked = Parser(__doc__, SCENARIOS).parse_args()
    with Report() as report:
        for name in asked.scenarios:
            with (
                report.scenario(name) as directory,
                running_site(directory, on_etcd=name == "etcd") as site,
            ):
                site.begin()
                report.check(SCENARIOS[name](site))
                report.check(site.check_end())
