"""Checks the integrations' guarantees in each setup, and injects each fault at each statement."""

import argparse
import os
import sys
from concurrent.futures import ProcessPoolExecutor, as_completed
from contextlib import ExitStack
from functools import partial

from tests.contract.faults import FAULTS
from tests.contract.runner import NO_FAULT, has_fault, prepare_process, run
from tests.contract.setups import SETUPS
from tests.support.servers import require_servers
from tests.support.waiting import WAIT_SECONDS

ALL_FAULTS = [NO_FAULT, *FAULTS]


def parse_arguments():
    parser = argparse.ArgumentParser(prog="tox -e contract --", description=__doc__)
    parser.add_argument("setups", nargs="*", help=f"any of {', '.join(SETUPS)} (default: all)")
    parser.add_argument(
        "--faults",
        nargs="+",
        choices=ALL_FAULTS,
        default=ALL_FAULTS,
        help=f"{NO_FAULT} checks the guarantees (default: all)",
    )
    parser.add_argument(
        "-k", default="", help="only guarantees and scenarios with this in the name"
    )
    parser.add_argument("--stride", type=int, default=1, help="inject at every Nth statement")
    parser.add_argument(
        "--jobs", type=int, default=2 * os.cpu_count(), help="the number of sites at a time"
    )
    parser.add_argument(
        "--wait", type=float, default=WAIT_SECONDS, help="the seconds after which a check fails"
    )
    parser.add_argument("-v", "--verbose", action="store_true", help="print each check's start")
    arguments = parser.parse_args()
    if unknown := set(arguments.setups) - set(SETUPS):
        parser.error(f"unknown setup {unknown.pop()}; choose from {', '.join(SETUPS)}")
    if min(arguments.stride, arguments.jobs) < 1:
        parser.error("--stride and --jobs must be at least 1")
    return arguments


def describe(result):
    total = result.passed + len(result.failures)
    verdict = "FAILED " if result.failures else ""
    return f"{verdict}{result.passed}/{total} ({result.seconds:.0f} s)"


def print_table(setups, faults, cells):
    rows = [["setup", *faults]]
    rows += [[setup, *(cells.get((setup, each), "-") for each in faults)] for setup in setups]
    widths = [max(map(len, column)) for column in zip(*rows, strict=True)]
    print("\nChecks that passed, of those that ran:")
    for row in rows:
        print("  ".join(map(str.ljust, row, widths, strict=False)).rstrip())


def main():
    arguments = parse_arguments()
    setups = arguments.setups or list(SETUPS)
    require_servers("postgresql", "pgbouncer", "redis-server")
    options = {"only": arguments.k, "stride": arguments.stride, "wait_seconds": arguments.wait}
    cells = {}
    passed = 0
    has_failed = False
    with ExitStack() as stack:
        prepare = partial(prepare_process, arguments.verbose)
        pool = ProcessPoolExecutor(arguments.jobs, initializer=prepare, max_tasks_per_child=1)
        stack.callback(pool.shutdown, cancel_futures=True)
        runs = {
            pool.submit(run, setup, fault, **options): (setup, fault)
            for fault in arguments.faults
            for setup in setups
            if has_fault(setup, fault)
        }
        for each in as_completed(runs):
            if error := each.exception():
                cells[runs[each]] = "FAILED to run"
                failures = [str(error.__cause__ or error)]
                missed = 0
            else:
                result = each.result()
                cells[runs[each]] = describe(result)
                failures = result.failures
                missed = result.missed
                passed += result.passed
            has_failed |= bool(failures)
            note = f"; {missed} statements did not recur" if missed else ""
            print(f"== {', '.join(runs[each])}: {cells[runs[each]]}{note}")
            print("".join(f"{failure}\n\n" for failure in failures), end="", flush=True)
    print_table(setups, arguments.faults, cells)
    if not passed and not has_failed:
        sys.exit("No check ran.  Choose other setups, faults or -k.")
    sys.exit(has_failed)


if __name__ == "__main__":
    main()
