"""``python -m tests.recipes [faults] [many] [election]`` prints figures, and checks promises."""

import argparse
import os
import random
import signal
import sqlite3
import subprocess
import sys
import time
from collections import Counter
from contextlib import ExitStack, closing, suppress
from itertools import pairwise
from pathlib import Path
from tempfile import TemporaryDirectory

from tests.integration.base import free_ports
from uring.client.sync import Client
from uring.errors import UringError

TABLES = """
CREATE TABLE fences (name, token); INSERT INTO fences VALUES ('tick', 0);
CREATE TABLE runs (name, due, PRIMARY KEY (name, due));
CREATE TABLE effects (due); CREATE TABLE unprotected (due);
"""


def wait_until(holds, seconds=90):
    deadline = time.monotonic() + seconds
    while not (found := holds()):
        assert time.monotonic() < deadline, "waited too long"
        time.sleep(0.01)
    return found


class Site(ExitStack):
    """Three nodes, and workers."""

    def __enter__(self):
        self.directory = Path(self.enter_context(TemporaryDirectory(prefix="uring-recipes-")))
        self.addresses = [f"127.0.0.1:{port}" for port in free_ports(3)]
        self.errors = self.enter_context((self.directory / "errors").open("a"))
        self.nodes = {}
        try:
            for number in (1, 2, 3):
                self.start_node(number)
            self.client = self.enter_context(Client(*self.addresses, timeout=60))
            for number in (2, 3):
                self.client.add_member(number, self.addresses[number - 1])
        except BaseException:
            self.close()
            raise
        return self

    def start(self, *command, **options):
        environment = {**os.environ, "URING_ENDPOINTS": ",".join(self.addresses)}
        process = subprocess.Popen(command, env=environment, **options)
        self.callback(process.wait)
        self.callback(process.kill)
        return process

    def start_node(self, number):
        own = self.addresses[number - 1]
        self.nodes[number] = self.start(
            *(Path(sys.executable).with_name("twistd"), "-n", "--pidfile=", "uring"),
            *(f"--id={number}", f"--endpoint={own}", f"--data-dir={self.directory}/{number}"),
            *(f"--peer={each}" for each in self.addresses if each != own),
            *["--bootstrap"] * (not self.nodes),
            stdout=subprocess.DEVNULL,
        )

    def worker(self, role):
        command = (sys.executable, "-m", "tests.recipes.worker", role, self.directory)
        return self.start(*command, stderr=self.errors)

    def events(self, role, *kinds):
        """Return (kind, process, time, ...) for the lines of a log."""
        path = self.directory / role
        lines = map(str.split, path.read_text().split("\n")[:-1]) if path.exists() else ()
        return [(it[0], int(it[1]), float(it[2]), *it[3:]) for it in lines if it[0] in kinds]

    def wait_ready(self, role, workers):
        wanted = {each.pid for each in workers}
        wait_until(lambda: wanted <= {each[1] for each in self.events(role, "ready")})

    def kill_leader(self):
        def leader():
            with suppress(UringError):
                self.client.get("any")
                return self.client.status()["leader"]
            return None

        number = wait_until(leader)
        self.nodes[number].kill()
        self.nodes[number].wait()
        self.start_node(number)


def faults(site, kills):
    """Kill the processes of a schedule, the holders of locks, and the leader."""
    with closing(sqlite3.connect(site.directory / "db")) as db:
        db.executescript(TABLES)
    workers = {each.pid: each for each in (site.worker("schedule") for _ in range(3))}
    holders = [site.worker("holder") for _ in range(9)]
    killed, leader_kills = {}, []
    for count in range(1, kills + 1):
        site.wait_ready("schedule", workers.values())
        seen = len(site.events("schedule", "began"))
        began = wait_until(lambda seen=seen: site.events("schedule", "began")[seen:])
        time.sleep(random.uniform(0, 0.45))  # mostly during the run
        victim = workers.pop(began[-1][1], None) or workers.popitem()[1]
        number = signal.SIGKILL if count % 2 else signal.SIGTERM
        if number == signal.SIGKILL:
            killed[victim.pid] = time.time()
        victim.send_signal(number)
        holders.pop(random.randrange(len(holders))).send_signal(number)
        if count % max(1, kills // 10) == 0:
            leader_kills.append(time.time())
            site.kill_leader()
        time.sleep(0.2)
        holders.append(site.worker("holder"))
        new = site.worker("schedule")
        workers[new.pid] = new
    end = time.time()
    wait_until(lambda: float(site.events("schedule", "began")[-1][3]) > end + 1)
    print(f"{kills} signals each to schedules and holders, {len(leader_kills)} kills of the leader")
    yield from check_schedule(site, killed, leader_kills)
    yield from check_holders(site)


def check_schedule(site, killed, leader_kills):
    with closing(sqlite3.connect(site.directory / "db", timeout=30)) as db:
        once, unprotected = (
            sorted(due for (due,) in db.execute(f"SELECT due FROM {table}"))
            for table in ("effects", "unprotected")
        )
    repeats = [(a, b) for a, b in pairwise(site.events("schedule", "began")) if a[3] == b[3]]
    delays = [
        b[2] - killed[a[1]]
        for a, b in repeats
        if a[1] in killed and not any(-1 < killed[a[1]] - each < 5 for each in leader_kills)
    ]
    print(f"{len(once)} due times; without the protection, {len(unprotected)} effects")
    print(f"{len(repeats)} repeated runs; after SIGKILL: {spread(delays)}")
    yield "each due time has one effect", {b - a for a, b in pairwise(once)} == {1}
    yield "the protection is needed", len(unprotected) > len(once)
    yield "only runs of killed processes are repeated", all(a[1] in killed for a, _ in repeats)
    yield "they start again within 0.5 s", max(delays) < 0.5


def check_holders(site):
    turns = {it[3]: it for it in site.events("holder", "limit", "reader", "writer")}.values()
    steps = [(float(it[at]), step, it[0]) for it in turns for at, step in ((4, 1), (5, -1))]
    held, most, is_alone = Counter(), Counter(), True
    for _, step, kind in sorted(steps):
        held[kind] += step
        most |= held
        is_alone &= not held["writer"] or held["writer"] + held["reader"] == 1
    print(f"{len(turns)} turns at locks; the most holders at a time: {dict(most)}")
    yield "a limit of 5 is reached, and never exceeded", most["limit"] == 5
    yield "readers share, and a writer is alone", is_alone and most["reader"] > 1


def many(site, kills):
    """Run 1000 schedules of a minute in 10 processes, for two due times."""
    deadline = time.time() + 120
    site.wait_ready("many", [site.worker("many") for _ in range(10)])
    while sum(each["processes"] for each in site.client.all_schedules()) < 10_000:
        assert time.time() < deadline, "the schedules were not created"
        time.sleep(1)
    first = (time.time() + 15) // 60 * 60 + 60
    time.sleep(first + 65 - time.time())
    runs = [each for each in site.events("many", "began") if float(each[3]) >= first]
    delays = sorted(each[2] - float(each[3]) for each in runs)
    shares = sorted(Counter(each[1] for each in runs).values())
    print(f"{len(runs)} runs, {shares[0]} to {shares[-1]} in a process; late by {spread(delays)}")
    yield "each runs once", len(runs) == len({each[3:] for each in runs}) == 2000
    yield "99 % start within a second", delays[len(delays) * 99 // 100] < 1


def election(site, kills):
    """Stop the leader of an election with SIGTERM."""
    workers, delays = {}, []
    for _ in range(20):
        while len(workers) < 3:
            new = site.worker("leader")
            workers[new.pid] = new
        wait_until(lambda: len(list(site.client.keys("boss/"))) == 3)
        terms = wait_until(lambda: site.events("leader", "leads"))
        seen, stopped_at = len(terms), time.time()
        workers.pop(terms[-1][1]).terminate()
        following = wait_until(lambda seen=seen: site.events("leader", "leads")[seen:])
        delays.append(following[0][2] - stopped_at)
    print(f"a successor leads after {spread(delays)}")
    yield "within 0.2 s", max(delays) < 0.2


def spread(seconds):
    ordered = sorted(seconds)
    median, most = ordered[len(ordered) // 2], ordered[len(ordered) * 99 // 100]
    return f"{median:.3f} s (median), {most:.3f} s (99 %), {ordered[-1]:.3f} s at most"


def main():
    runs = {each.__name__: each for each in (faults, many, election)}
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("runs", nargs="*", default=list(runs), help=", ".join(runs))
    parser.add_argument("--kills", type=int, default=200)
    given, has_failed = parser.parse_args(), False
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    for name in given.runs:
        with Site() as site:
            for promise, holds in runs[name](site, given.kills):
                print("ok:" if holds else "FAILED:", promise, flush=True)
                has_failed |= not holds
    return int(has_failed)


if __name__ == "__main__":
    sys.exit(main())
