"""Run it: ``python -m tests.long.databases [SCENARIO...]``; ``--help`` lists the scenarios."""

from tests.long import databases
from tests.long.databases import copies, extensions, harmless, states
from tests.long.runner import Parser, Report

SCENARIOS = {
    "harmless": harmless.main,
    "copies": copies.main,
    "states": states.main,
    "extensions": extensions.main,
}

if __name__ == "__main__":
    parser = Parser(databases.__doc__, SCENARIOS)
    parser.add_size("--times", "harmless", 1000, "how often each operation runs beside a worker")
    parser.add_size("--copies", "copies", 10_000, "how many copies to check")
    parser.add_size("--states", "states", 10_000, "how many states to check")
    asked = parser.parse_args()
    with Report() as report:
        for name in asked.scenarios:
            SCENARIOS[name](report, **asked.sizes[name])
