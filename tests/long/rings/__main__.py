"""Run it: ``python -m tests.long.rings [SCENARIO...]``; ``--help`` lists the scenarios."""

from functools import partial

from tests.long.rings import faults, moves, recovery
from tests.long.rings.site import running_site
from tests.long.runner import Parser, Report

SCENARIOS = {
    "moves": moves.run,
    "etcd": partial(moves.run, changes=4),
    "faults": faults.run,
    "restore": partial(recovery.run, restores=True, has_dead_worker=False),
    "restore-down": partial(recovery.run, restores=True, has_dead_worker=True),
    "empty": partial(recovery.run, restores=False, has_dead_worker=False),
    "empty-down": partial(recovery.run, restores=False, has_dead_worker=True),
}

if __name__ == "__main__":
    parser = Parser(__doc__, SCENARIOS)
    parser.add_size("--changes", "moves", 10, "joins and departures")
    parser.add_size("--faults", "faults", 20, "kills and pauses; six cover each kind")
    asked = parser.parse_args()
    with Report() as report:
        for name in asked.scenarios:
            with (
                report.scenario(name) as directory,
                running_site(directory, on_etcd=name == "etcd") as site,
            ):
                site.begin()
                report.check(SCENARIOS[name](site, **asked.sizes[name]))
                report.check(site.check_end())
