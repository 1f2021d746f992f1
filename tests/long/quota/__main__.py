"""A mail service is down, so that jobs fail with urllib's traceback.

tracebacks: timers that have failed three times take at most five times their earlier space.
full: three nodes exceed their quota.  No job is given up, and the backlog drains after the outage.
"""

from functools import partial

from tests.long.quota import full_cluster, tracebacks
from tests.long.quota.outage import closed_port
from tests.long.runner import Parser, Report

if __name__ == "__main__":
    parser = Parser(__doc__, ("tracebacks", "full"))
    parser.add_argument("--timers", type=int, default=28_000, help="in the scenario tracebacks")
    asked = parser.parse_args()
    scenarios = {
        "tracebacks": partial(tracebacks.checks, count=asked.timers),
        "full": full_cluster.checks,
    }
    with Report() as report, closed_port() as send_mail:
        for name in asked.scenarios:
            with report.scenario(name) as directory:
                report.check(scenarios[name](directory, send_mail))
