"""``python -m tests.long.recipes [SCENARIO...]`` prints figures, and checks promises."""

import json
import random
import shutil
import signal
import sqlite3
import subprocess
import sys
import time
from bisect import bisect
from collections import Counter
from contextlib import closing
from itertools import cycle, pairwise

from tests.long.deployment import run_deployed
from tests.long.recipes import rate_limits, start_worker, wait_ready
from tests.long.recipes.keyed_timers import keyed_timers
from tests.long.recipes.timers import SECONDS_MIN, timers
from tests.long.runner import Parser, spread
from tests.support.programs import paused, python
from tests.support.waiting import wait_until

TABLES = """
CREATE TABLE fences (name, token); INSERT INTO fences VALUES ('tick', 0);
CREATE TABLE runs (name, due, PRIMARY KEY (name, due));
CREATE TABLE effects (due); CREATE TABLE unprotected (due);
"""


def create_tables(site):
    with closing(sqlite3.connect(site.directory / "db")) as db:
        db.executescript(TABLES)


def read_table(site, table):
    with closing(sqlite3.connect(site.directory / "db", timeout=30)) as db:
        return sorted(due for (due,) in db.execute(f"SELECT due FROM {table}"))


def joined(site):
    """Return the IDs of the processes that offer to run the schedule."""
    offers = [json.loads(each.value) for each in site.client.keys("schedules/live/worker/")]
    return {int(each["process"].split()[-1]) for each in offers if each["schedules"]}


def next_run(site):
    seen = len(site.events("schedule", "began"))
    return wait_until(lambda: site.events("schedule", "began")[seen:])[-1]


def catch_up(site):
    now = time.time()
    wait_until(lambda: float(next_run(site)[3]) > now + 1)


def faults(site, given):
    """Kill the processes of a schedule, and the leader."""
    create_tables(site)
    kills, pythons = given.kills, cycle([sys.executable, given.beside])
    first = [start_worker(site, "schedule", python=next(pythons)) for _ in range(3)]
    workers = {each.pid: each for each in first}
    killed, leader_kills = {}, []
    rounds, signals = kills // 2, [signal.SIGKILL, signal.SIGTERM]
    for count in range(1, rounds + 1):
        wait_until(lambda: joined(site) == set(workers))
        began = next_run(site)
        time.sleep(random.uniform(0, 0.45))  # mostly during the run
        running = workers.pop(began[1], None) or workers.popitem()[1]
        victims = running, workers.pop(random.choice(list(workers)))
        for victim, number in zip(victims, random.sample(signals, 2), strict=True):
            if number == signal.SIGKILL:
                killed[victim.pid] = time.time()
            victim.send_signal(number)
        if count % 10 == 0:
            leader_kills.append(site.kill_leader())
        time.sleep(0.2)
        for _ in victims:
            new = start_worker(site, "schedule", python=next(pythons))
            workers[new.pid] = new
    catch_up(site)
    print(f"{kills} signals, {len(leader_kills)} kills of the leader")
    yield from check_schedule(site, killed, leader_kills)


def check_schedule(site, killed, leader_kills):
    once, unprotected = read_table(site, "effects"), read_table(site, "unprotected")
    began = site.events("schedule", "began")
    repeats = [(a, b) for a, b in pairwise(began) if a[3] == b[3]]

    def has_leader(time):
        """No run can start during an election of the nodes."""
        return not any(-1 < time - each < 3 for each in leader_kills)

    delays = [
        b[2] - killed[a[1]] for a, b in repeats if a[1] in killed and has_leader(killed[a[1]])
    ]
    print(f"{len(once)} due times; without the protection, {len(unprotected)} effects")
    print(f"{len(repeats)} repeated runs; {len(delays)} of them, while the nodes had a leader,")
    print(f"began {spread(delays)} after SIGKILL")
    yield "each due time has one effect", is_each_second_once(once)
    yield "that check fails without the protection", not is_each_second_once(unprotected)
    yield "only runs of killed processes are repeated", all(a[1] in killed for a, _ in repeats)
    yield "they start again within 0.5 s", max(delays) < 0.5
    yield from check_tokens(site)


def check_tokens(site):
    began = site.events("schedule", "began")
    held = {it[3]: it[2] for it in site.events("schedule", "held")}  # the last time, by token
    starts = [it[2] for it in began]
    yield "tokens grow", all(int(a[4]) < int(b[4]) for a, b in pairwise(began))
    yield (
        "runs never overlap",
        all(began[bisect(starts, at) - 1][4] == it for it, at in held.items()),
    )


def is_each_second_once(dues):
    return {b - a for a, b in pairwise(dues)} == {1}


def locks(site, given):
    """Kill the holders of a semaphore and of a shared lock, and the leader."""
    holders = [start_worker(site, "holder") for _ in range(9)]
    for count in range(1, given.kills + 1):
        wait_ready(site, "holder", holders[:-1])
        time.sleep(random.uniform(0, 0.3))
        victim = holders.pop(random.randrange(len(holders)))
        victim.send_signal(random.choice([signal.SIGKILL, signal.SIGTERM]))
        holders.append(start_worker(site, "holder"))
        if count % 20 == 0:
            site.kill_leader()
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


def uring(*words):
    subprocess.run(python("-m", "uring", *words), stdout=subprocess.DEVNULL, check=True)


def restore(site, given):
    """Stop a process during its run, and then restore an earlier backup while all keep running."""
    create_tables(site)
    workers = {each.pid: each for each in (start_worker(site, "schedule") for _ in range(2))}
    wait_ready(site, "schedule", workers.values())
    backup, history = site.directory / "backup", site.client.schedule("tick", every=1).history
    with paused(workers[next_run(site)[1]].pid):
        uring("backup", backup)
        before = history()
        next_run(site)
    catch_up(site)
    for node in site.nodes:
        node.kill()
    data = site.nodes[0].server.data_dir
    shutil.rmtree(data)
    own = f"--advertise={site.addresses[0]}", f"--data-dir={data}"
    uring("restore", backup, "--id=1", *own)
    site.nodes[0].start()
    yield "the history is that of the backup", history() == before
    catch_up(site)
    yield "each due time has one effect", is_each_second_once(read_table(site, "effects"))
    yield from check_tokens(site)


def many(site, given, role="many"):
    """Run 1000 schedules that are due at the same time in 10 blocking processes."""
    wait_ready(site, role, [start_worker(site, role, str(given.every)) for _ in range(10)])

    def are_created():
        return sum(each["processes"] for each in site.client.all_schedules()) == 10_000

    wait_until(are_created, interval=0.5)
    first = ((time.time() + 1) // given.every + 1) * given.every
    last = first + (given.times - 1) * given.every
    time.sleep(last + 5 - time.time())
    runs = [each for each in site.events(role, "began") if first <= float(each[3]) <= last]
    delays = sorted(each[2] - float(each[3]) for each in runs)
    shares = sorted(Counter(each[1] for each in runs).values())
    print(f"{len(runs)} runs, {shares[0]} to {shares[-1]} in a process; late by {spread(delays)}")
    for due in sorted({each[3] for each in runs}):
        print("  one due time:", spread([it[2] - float(due) for it in runs if it[3] == due]))
    yield "each runs once", len(runs) == len({each[3:] for each in runs}) == 1000 * given.times
    yield "99 % start within a second", delays[len(delays) * 99 // 100] < 1


def many_asyncio(site, given):
    """The same with asyncio."""
    return many(site, given, "many_asyncio")


def election(site, given):
    """Stop the leader of an election with SIGTERM."""
    workers, delays = {}, []
    for _ in range(given.kills // 10):
        while len(workers) < 3:
            new = start_worker(site, "leader")
            workers[new.pid] = new
        wait_until(lambda: len(list(site.client.keys("boss/"))) == 3)
        terms = wait_until(lambda: site.events("leader", "leads"))
        seen, stopped_at = len(terms), time.time()
        workers.pop(terms[-1][1]).send_signal(signal.SIGTERM)
        following = wait_until(lambda seen=seen: site.events("leader", "leads")[seen:])
        delays.append(following[0][2] - stopped_at)
    print(f"a successor leads after {spread(delays)}")
    yield "within 0.2 s", max(delays) < 0.2


def main():
    scenarios = faults, locks, restore, many, many_asyncio, election, timers, keyed_timers
    runs = {each.__name__: each for each in (*scenarios, *rate_limits.SCENARIOS)}
    parser = Parser(__doc__, runs)
    parser.add_argument("--kills", type=int, default=200, help="signals, at least 20")
    parser.add_argument(
        "--beside",
        metavar="PYTHON",
        default=sys.executable,
        help="faults, postponed: an interpreter with another release, for every second process",
    )
    parser.add_argument("--every", type=int, default=60, help="many: a divisor of 60 seconds")
    parser.add_argument("--times", type=int, default=2, help="many: the number of due times")
    parser.add_argument("--timers", type=int, default=20_000, help="timers: their number")
    parser.add_argument("--rate", type=int, default=200, help="timers: how many are due a second")
    parser.add_argument("--seconds", type=int, default=40, help="the duration of calls at a limit")
    parser.add_argument("--minutes", type=float, default=2, help="keyed_timers: the duration")
    given = parser.parse_args()
    if "timers" in given.scenarios and given.timers < given.rate * SECONDS_MIN:
        parser.error(f"--timers must be at least {SECONDS_MIN} times --rate, to cover each fault")
    run_deployed(given.scenarios, lambda name, site: runs[name](site, given))


if __name__ == "__main__":
    main()
