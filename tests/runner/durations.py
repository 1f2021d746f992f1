"""Starts the longest tests first, so that a run does not end with one worker busy.

``python -m tests.runner.durations RESULTS ...`` rewrites ``durations.tsv`` from files of results.
An outdated line only costs time.
"""

import csv
import sys
from pathlib import Path

from tests.runner import results

TABLE = Path(__file__).with_suffix(".tsv")
LONG_SECONDS = 60
"""Shorter tests keep their order, in which neighbors share fixtures."""


def longest_first(names, table=TABLE):
    with table.open() as file:
        rows = csv.DictReader(file, delimiter="\t")
        seconds = {row["test"]: int(row["seconds"]) for row in rows}
    return sorted(names, key=lambda name: -seconds.get(name, 0))


def update(measured, table=TABLE):
    longest = {each.name: each for each in sorted(measured, key=lambda each: each.seconds)}
    with table.open("w") as file:
        writer = csv.writer(file, delimiter="\t", lineterminator="\n")
        writer.writerow(["test", "seconds", "cpu_seconds"])
        for name, result in sorted(longest.items()):
            if result.seconds >= LONG_SECONDS:
                writer.writerow([name, round(result.seconds), round(result.cpu_seconds)])


if __name__ == "__main__":
    update([result for path in sys.argv[1:] for result in results.read(path)])
