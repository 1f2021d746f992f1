"""Run it: ``python -m tests.long.assignments [SCENARIO...]``; ``--help`` lists the scenarios."""

import argparse
import random
import sys

from tests.long.assignments import faults, steady, worker
from tests.long.partitions.scenarios import Scenario, run_scenarios
from tests.long.partitions.worker import Options

PARTITIONS = 256


def options(ttl, does_jobs=False):
    return Options([], "", PARTITIONS, ttl, does_jobs=does_jobs, program=worker.__name__)


SCENARIOS = {
    "steady": Scenario(options(10.0), steady.measure),
    "faults": Scenario(options(faults.TTL, does_jobs=True), faults.run),
}

if __name__ == "__main__":
    parser = argparse.ArgumentParser(prog="python -m tests.long.assignments", description=__doc__)
    parser.add_argument("--items", type=int, default=10_000)
    parser.add_argument("--kills", type=int, default=5, help="in the scenario steady")
    parser.add_argument("--seconds", type=float, default=300, help="of the scenario faults")
    parser.add_argument("--seed", type=int, default=random.randrange(2**31))
    run_scenarios("tests.long.assignments", SCENARIOS, parser, sys.argv[1:])
