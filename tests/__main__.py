"""Runs a part of the tests with trial: ``python -m tests quick|slow|all [TRIAL'S OPTIONS]``."""

import sys

from twisted.scripts import trial

from tests.selection import all_tests, is_slow

PARTS = {"quick": {False}, "slow": {True}, "all": {False, True}}
"""The results of ``is_slow`` that each part accepts."""


def main() -> None:
    if len(sys.argv) < 2 or sys.argv[1] not in PARTS:
        sys.exit(f"Usage: python -m tests {'|'.join(PARTS)} [TRIAL'S OPTIONS]")
    wanted = PARTS[sys.argv.pop(1)]
    sys.argv += [test.id() for test in all_tests() if is_slow(test) in wanted]
    trial.run()


if __name__ == "__main__":
    main()
