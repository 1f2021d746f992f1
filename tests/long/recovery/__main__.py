"""The cluster or PostgreSQL goes back in time under load, and the application is reconciled.

    tox -e long -- recovery standby emptied-restarted --framework django

In the scenarios that end in "-restarted", no process of the application sees the loss happen.
"""

from functools import partial

from tests.long.recovery import drills, harmless, large_sets
from tests.long.recovery.site import running_site
from tests.long.runner import Parser, Report

FRAMEWORKS = ("sqlalchemy", "django")
SCENARIOS = {
    **{name: partial(drills.drill, loss) for name, loss in drills.LOSSES.items()},
    **{
        f"{name}-restarted": partial(drills.drill, loss, restarts=True)
        for name, loss in drills.LOSSES.items()
    },
    "etcd": partial(drills.drill, drills.LOSSES["emptied"]),
    "race": drills.race,
    "falling-due": large_sets.falling_due,
    "comparison": large_sets.comparison,
    "restarts": harmless.restarts,
    "outages": harmless.outages,
    "failover": harmless.failover,
    "upgrade": harmless.upgrade,
    "staging-prefix": harmless.staging_with_prefix,
    "staging-cluster": harmless.staging_with_cluster,
    "idle": harmless.idle,
}

if __name__ == "__main__":
    parser = Parser(__doc__, SCENARIOS)
    parser.add_argument("--framework", choices=FRAMEWORKS, help="[both]")
    parser.add_size("--timers", "comparison", 200_000, "timers to compare, at least 8")
    asked = parser.parse_args()
    with Report() as report:
        for name in asked.scenarios:
            for framework in [asked.framework] if asked.framework else FRAMEWORKS:
                with (
                    report.scenario(f"{name}-{framework}") as directory,
                    running_site(directory, framework, on_etcd=name == "etcd") as site,
                ):
                    report.check(SCENARIOS[name](site, **asked.sizes[name]))
