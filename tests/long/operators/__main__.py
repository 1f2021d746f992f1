"""Run it: ``python -m tests.long.operators [SCENARIO...]``; ``--help`` lists the scenarios."""

import os
import tempfile
from collections import Counter
from functools import partial

from tests.long import operators
from tests.long.backups.overlapping import run_overlapping
from tests.long.operators.drill import CELLS
from tests.long.operators.runs import run_cell, run_seed
from tests.long.operators.site import SHAPES
from tests.long.runner import Parser, Report
from tests.support import shared_folders


def table(report, asked):
    names = (f"{shape}, {store}, {action}" for store, action in CELLS for shape in SHAPES)
    chosen = [name for name in names if all(word in name for word in asked.cells.split(","))]
    run_overlapping(report, partial(run_cell, asked), chosen, asked.parallel)


def drill(report, asked):
    seeds = range(asked.first_seed, asked.first_seed + asked.seeds)
    results = run_overlapping(report, partial(run_seed, asked), seeds, asked.parallel)
    counts = sum(results, Counter())
    for name, count in sorted(counts.items(), key=str):
        print(f"{count:6}  {name if isinstance(name, str) else ', '.join(name)}")
    print(f"{len(counts.keys() & set(CELLS))} of the {len(CELLS)} cells have occurred")


if __name__ == "__main__":
    scenarios = {"table": table, "drill": drill}
    parser = Parser(operators.__doc__, scenarios)
    parser.add_size("--seeds", "drill", 100, "how many seeds to run")
    parser.add_size("--first-seed", "drill", 1, "the first seed, which also varies the table")
    parser.add_size("--events", "drill", 10, "how many events a seed has at least")
    parser.add_size("--parallel", "drill", 2, "how many sites run at a time")
    parser.add_argument("--steps", help="drill: only these steps, as in 2,5")
    parser.add_argument("--cells", default="", help="table: words in their names, as in one,root")
    parser.add_argument(
        "--release", action="store_true", help="run the latest release instead of this checkout"
    )
    parser.add_argument("--story", action="store_true", help="also tell it if nothing fails")
    arguments = parser.parse_args()
    with tempfile.TemporaryDirectory(prefix="uring-shared-") as shared, Report() as report:
        os.environ.setdefault(shared_folders.VARIABLE, shared)
        for name in arguments.scenarios:
            scenarios[name](report, arguments)
