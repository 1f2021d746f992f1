"""Take lock turns with new names, and fail if memory, files or disk grow in the second half."""

import csv
import json
import sys
import time
from collections import Counter
from contextlib import ExitStack, suppress
from pathlib import Path
from tempfile import TemporaryDirectory

from tests.long.runner import Parser, Report
from tests.long.soak.plot import plot
from tests.long.soak.samples import Sample, curves, growth, measure
from tests.support.nodes import running_nodes
from tests.support.programs import Program, python
from uring.cli.processes import children
from uring.client.sync import Client
from uring.errors import UringError

NODE_OPTIONS = "--cache-mb=8", "--history-age-s=20", "--journal-mb=16"
RESTARTS = 10
"""Each of the compared windows then has two restarts, at the same places."""
SAMPLE_SECONDS, PROGRESS_SECONDS = 1, 30
START_SECONDS, STALL_SECONDS = 120, 600
ACTIVITIES = "lock", "contend", "watch", "group", "connect", "timer", "schedule"


class Soak:
    """Three nodes, and three client processes.  Only the last node is ever restarted."""

    def __init__(self, stack, output):
        self.stack, self.output, self.samples, self.restarts = stack, output, [], 0
        self.directory = Path(stack.enter_context(TemporaryDirectory(prefix="uring-soak-")))
        for name in ("node-1", "node-2", "node-3", "asyncio", "blocking", "etcd"):
            (output / f"{name}.log").unlink(missing_ok=True)
        self.nodes = stack.enter_context(
            running_nodes(self.directory, 3, *NODE_OPTIONS, logs=output)
        )
        addresses = [node.address for node in self.nodes]
        self.client = stack.enter_context(Client(*addresses))
        self.clients = {
            "asyncio": self.start_client("asyncio", *addresses),
            "blocking": self.start_client("blocking", *reversed(addresses)),
            "etcd": self.start_client(
                "etcd", "etcd://" + ",".join(it.endpoint for it in self.nodes)
            ),
        }

    def start_client(self, kind, *endpoints):
        counts = self.directory / f"{kind}.json"
        counts.write_text("{}")
        command = python("-m", "tests.long.soak.load", kind, counts, *endpoints)
        return self.stack.enter_context(Program(command, self.output / f"{kind}.log")).process

    def counts(self, *kinds):
        paths = (self.directory / f"{kind}.json" for kind in kinds or self.clients)
        return sum((Counter(json.loads(path.read_text())) for path in paths), Counter())

    def run(self, wanted):
        began = advanced = reported = time.monotonic()
        turns = 0
        with (self.output / "samples.csv").open("w", buffering=1) as file:
            rows = csv.writer(file)
            rows.writerow(Sample._fields)
            while turns < wanted:
                time.sleep(SAMPLE_SECONDS)
                now, before, turns = time.monotonic(), turns, self.counts()["lock"]
                advanced = now if turns > before else advanced
                if now - advanced > STALL_SECONDS:
                    sys.exit(f"FAILED: no lock turn for {STALL_SECONDS} s; see {self.output}")
                new = list(self.sample(round(now - began, 1), turns))
                self.samples += new
                rows.writerows(new)
                if now - reported >= PROGRESS_SECONDS:
                    reported = now
                    self.report(new)
                if turns >= (self.restarts + 0.5) * wanted / RESTARTS:
                    self.restart_follower()

    def sample(self, seconds, turns):
        nodes = [(f"node {it.server.node_id}", it.pid, it.server.data_dir) for it in self.nodes]
        clients = [
            (f"{kind} client", it.pid if it.poll() is None else None, None)
            for kind, it in self.clients.items()
        ]
        for name, pid, data_dir in nodes + clients:
            if pid is None:
                sys.exit(f"FAILED: the process of {name} has ended; see {self.output}")
            for key, value in measure(pid, data_dir).items():
                yield Sample(seconds, turns, name, key, round(value, 2))
        for pid in children(self.clients["blocking"].pid):
            with suppress(OSError):  # it has just ended, and the client starts another one
                for key, value in measure(pid).items():
                    yield Sample(seconds, turns, "witness", key, round(value, 2))

    def report(self, latest):
        errors = sum(n for what, n in self.counts().items() if what.startswith("failed"))
        print(f"{latest[0].seconds:.0f} s: {latest[0].turns:,} turns, {errors} errors", end="")
        for name in dict.fromkeys(each.measure for each in latest):
            print(f"; {name}:", *(round(it.value) for it in latest if it.measure == name), end="")
        print(flush=True)

    def restart_follower(self):
        """Restart the last node.  If it leads, or no node answers, this is tried again later."""
        node = self.nodes[-1]
        with suppress(UringError):
            if self.client.status()["leader"] == node.server.node_id:
                self.client.transfer(1)
            else:
                node.kill()
                node.start()
                self.restarts += 1
                # Samples of a process that is starting would lower the means.
                with Client(node.server.address, timeout=START_SECONDS) as client:
                    client.get("any")

    def checks(self):
        for kind in self.clients:
            print(f"{kind} client:", dict(sorted(self.counts(kind).items())))
        counts, turns = self.counts(), self.samples[-1].turns
        yield from ((f"{name}: {counts[name]:,} times", counts[name] > 0) for name in ACTIVITIES)
        yield f"node 3 was restarted {self.restarts} times", self.restarts > 0
        for (name, process), points in sorted(curves(self.samples).items()):
            mean, peak = growth(points, turns), growth(points, turns, max)
            yield f"{name:20} {process:15} mean {mean}, peak {peak}", mean.is_tolerable(name)


def main():
    parser = Parser(__doc__)
    parser.add_argument(
        "--turns",
        type=int,
        default=1_000_000,
        help="with far fewer, the bounded tables of a node are still filling in the second half",
    )
    parser.add_argument(
        "--output", type=Path, default=Path("build/soak"), help="for samples, plot and logs"
    )
    given = parser.parse_args()
    if given.turns < 20_000:
        parser.error("--turns must be at least 20000, so that each window has samples")
    given.output.mkdir(parents=True, exist_ok=True)
    with Report() as report, ExitStack() as stack:
        soak = Soak(stack, given.output.absolute())
        try:
            soak.run(given.turns)
        finally:
            if soak.samples:
                plot(soak.samples, given.output / "soak.svg")
                print("The curves are in", given.output / "soak.svg")
        report.check(soak.checks())


if __name__ == "__main__":
    main()
