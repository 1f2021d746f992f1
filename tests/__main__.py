"""Runs tests with trial: ``python -m tests quick|slow|all|named [TRIAL'S ARGUMENTS]``.

``named`` runs only the tests in the arguments, which may include Django's cases.
"""

import gc
import os
import sys

from twisted.scripts import trial

from tests.integrations.django import cases
from tests.selection import FEW_EXAMPLES_VARIABLE, all_tests, belongs_to
from tests.support.properties import cache_characters, configure_hypothesis

PARTS = ("quick", "slow", "all")


def main() -> None:
    if len(sys.argv) < 2 or sys.argv[1] not in (*PARTS, "named"):
        sys.exit(f"Usage: python -m tests {'|'.join(PARTS)}|named [TRIAL'S ARGUMENTS]")
    part = sys.argv.pop(1)
    sys.argv[1:], requested = cases.translate(sys.argv[1:])
    os.environ[cases.VARIABLE] = " ".join(requested)
    os.environ[FEW_EXAMPLES_VARIABLE] = "1" if part == "quick" else ""
    configure_hypothesis()
    if part in PARTS:
        gc.disable()  # importing the tests creates many objects, but little garbage
        sys.argv += [test.id() for test in all_tests() if belongs_to(part, test)]
        cache_characters()
        gc.freeze()
        gc.enable()
    trial.run()


if __name__ == "__main__":
    main()
