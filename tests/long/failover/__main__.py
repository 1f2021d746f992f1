"""Measure fail-over through the real clients, and print each time beside its target."""

import argparse
import logging
import os
import sys
import tempfile

from twisted.internet import reactor
from twisted.internet.threads import deferToThread
from twisted.python.failure import Failure

from tests.long.failover import faults, slow
from tests.long.failover.stage import Report, Stage

PARTS = {"faults": faults.measure, "slow": slow.slow_link, "load": slow.full_load}


def main(arguments):
    parser = argparse.ArgumentParser(prog="python -m tests.long.failover", description=__doc__)
    parser.add_argument("parts", nargs="*", metavar="part", help=f"{', '.join(PARTS)} [all]")
    parser.add_argument("--nodes", type=int, choices=(3, 5), help="[faults: both; otherwise 3]")
    parser.add_argument("--minutes", type=float, default=0.5, help="the duration of the load")
    parser.add_argument("--only", default="", help="the faults whose names contain this text")
    asked = parser.parse_args(arguments)
    if unknown := set(asked.parts) - set(PARTS):
        parser.error(f"no such part: {', '.join(unknown)}")

    logging.getLogger("uring").setLevel(logging.ERROR)  # closed clients warn about their locks

    def run():
        report = Report()
        for part in asked.parts or PARTS:
            for size in [asked.nodes] if asked.nodes else [3, 5] if part == "faults" else [3]:
                with tempfile.TemporaryDirectory() as directory, Stage(size, directory) as stage:
                    PARTS[part](stage, report, asked)
        print(f"{report.misses} of {report.count} targets are missed")
        return report.misses

    def end(outcome):
        """Threads that wait for the reactor would keep the process alive after a signal."""
        if isinstance(outcome, Failure):
            outcome.printTraceback(sys.stderr)
        Stage.kill_all()
        sys.stdout.flush()
        os._exit(0 if outcome == 0 else 1)

    reactor.addSystemEventTrigger("before", "shutdown", end, None)
    reactor.callWhenRunning(lambda: deferToThread(run).addBoth(end))
    reactor.run()


if __name__ == "__main__":
    main(sys.argv[1:])
