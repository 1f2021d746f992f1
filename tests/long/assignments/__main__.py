"""Run it: ``python -m tests.long.assignments [SCENARIO...]``; ``--help`` lists the scenarios."""

import random

from tests.long.assignments import faults, steady, worker
from tests.long.partitions.scenarios import run_scenarios
from tests.long.partitions.worker import Options
from tests.long.runner import Parser

PARTITIONS = 256


def options(ttl, does_jobs=False):
    return Options([], "", PARTITIONS, ttl, does_jobs=does_jobs, program=worker.__name__)


SCENARIOS = {
    "steady": (options(10.0), steady.measure),
    "faults": (options(faults.TTL, does_jobs=True), faults.run),
}

if __name__ == "__main__":
    parser = Parser(__doc__, SCENARIOS)
    parser.add_argument("--items", type=int, default=10_000)
    parser.add_argument("--kills", type=int, default=5, help="in the scenario steady")
    parser.add_argument("--seconds", type=float, default=300, help="of the scenario faults")
    parser.add_argument("--seed", type=int, default=random.randrange(2**31))
    run_scenarios(parser, SCENARIOS)
