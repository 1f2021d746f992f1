"""Measure fail-over through the real clients, and print each time beside its target."""

import logging
import os
import sys
import tempfile

from twisted.internet import reactor
from twisted.internet.threads import deferToThread
from twisted.python.failure import Failure

from tests.long.failover import faults, slow
from tests.long.failover.cluster import RelayedCluster, Report
from tests.long.runner import Parser

PARTS = {"faults": faults.measure, "slow": slow.slow_link, "load": slow.full_load}


def main():
    parser = Parser(__doc__, PARTS)
    parser.add_argument("--nodes", type=int, choices=(3, 5), help="[faults: both; otherwise 3]")
    parser.add_argument("--minutes", type=float, default=0.5, help="the duration of the load")
    parser.add_argument("--only", default="", help="the faults whose names contain this text")
    asked = parser.parse_args()
    logging.getLogger("uring").setLevel(logging.ERROR)  # closed clients warn about their locks

    def run():
        report = Report()
        for part in asked.scenarios:
            for size in [asked.nodes] if asked.nodes else [3, 5] if part == "faults" else [3]:
                with (
                    tempfile.TemporaryDirectory() as directory,
                    RelayedCluster(size, directory) as cluster,
                ):
                    PARTS[part](cluster, report, asked)
        print(f"{len(report.failures)} of {report.count} targets are missed")
        return len(report.failures)

    def end(outcome):
        """Threads that wait for the reactor would keep the process alive after a signal."""
        if isinstance(outcome, Failure):
            outcome.printTraceback(sys.stderr)
        RelayedCluster.kill_all()
        sys.stdout.flush()
        os._exit(0 if outcome == 0 else 1)

    reactor.addSystemEventTrigger("before", "shutdown", end, None)
    reactor.callWhenRunning(lambda: deferToThread(run).addBoth(end))
    reactor.run()


if __name__ == "__main__":
    main()
