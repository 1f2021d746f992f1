"""Kill, pause and replace the workers of ``examples/runs``, on SQLite and on PostgreSQL.

    tox -e long -- runs
    tox -e long -- runs killer paused --database sqlite

Each of a run's steps takes a second.  Nobody asks for a run before its end, so only its timer can
resume it.  Every run must finish with each result once, and leave no timer and no key behind.

The scenarios in ``single.py`` follow one run with long steps instead.  Two of them need nginx.
"""

import os
import signal
import time
from collections import Counter
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import nullcontext
from itertools import pairwise
from typing import NamedTuple

from tests.long.runner import Parser, Report, none_of
from tests.long.runs import single
from tests.support.postgres import running_postgres
from tests.support.runs_example.service import Service
from tests.support.waiting import wait_until

DATABASES = {"sqlite": nullcontext, "postgresql": running_postgres}


def undisturbed(service, runs):
    service.wait_for_ends()
    yield no_step_is_repeated(service)
    yield none_of("warnings", service.warnings())


def one_killed(service, runs):
    ((busiest, _),) = Counter(each.process for each in service.attempts()).most_common(1)
    os.kill(busiest, signal.SIGKILL)
    yield some_have_moved(service, runs)


def all_killed(service, runs):
    for pid in service.workers():
        os.kill(pid, signal.SIGKILL)
    yield some_have_moved(service, runs)


def node_killed_too(service, runs):
    service.kill()
    service.start()
    yield some_have_moved(service, runs)


def replaced(service, runs):
    counted = set()
    with ThreadPoolExecutor(1) as thread:
        replacing = thread.submit(service.replace_workers)
        while not replacing.done():
            counted.update(service.sql("SELECT id FROM runs WHERE crashes + errors > 0"))
            time.sleep(0.2)
        replacing.result()
    yield none_of("runs with a crash or an error", counted)
    yield some_have_moved(service, runs)
    yield no_step_is_repeated(service)
    yield none_of("warnings", service.warnings())


def paused(service, runs):
    service.pause_in_checkpoint()
    pid = service.paused_worker()
    time.sleep(20)  # twice the ttl
    moved = {it.run for it in service.attempts() if it.process == pid}
    moved &= {it.run for it in service.attempts() if it.process != pid}
    os.kill(pid, signal.SIGCONT)
    # On SQLite, another thread of the paused worker can be holding the only write lock.
    is_excused = service.engine.dialect.name == "sqlite"
    yield f"{len(moved)} runs have continued during the pause", bool(moved) or is_excused
    service.wait_for_ends()
    stale = []
    for run in moved:
        last = {each.step: each.process for each in service.attempts(run)}
        if [each["process"] for each in service.show(run)["results"]] != list(last.values()):
            stale.append(run)
    yield none_of("runs with a stale owner's result", stale)


def stale_checkpoint(service, runs):
    """The router usually cancels a stale task before it writes, so store a newer token directly."""
    run = runs[0]
    with service.holding(5):
        service.wait_for_step([run], 5)
        service.sql("UPDATE runs SET token = token + 1 WHERE id = :run", run=run)
    wait_until(lambda: f"run {run} was rejected" in service.program.output, "the rejection")
    service.wait_for_ends()
    yield "the rejected step is repeated", [it.step for it in service.attempts(run)].count(5) == 2


def killer(service, runs):
    with service.holding(0):  # or it could kill the worker that is answering this request
        run = service.create("kill 0")
    service.wait_for_ends()
    row = service.row(run)
    yield f"the killer has {row.status}: {row.reason}", row.status == "failed"
    yield "it has killed at most five processes", len(service.attempts(run)) <= 5


def no_step_is_repeated(service):
    attempts = service.attempts()
    return "no step is repeated", len({each[:2] for each in attempts}) == len(attempts)


def some_have_moved(service, runs):
    service.wait_for_ends()
    moves = len({(each.run, each.process) for each in service.attempts()}) - len(runs)
    return f"runs have moved {moves} times", moves > 0


class Scenario(NamedTuple):
    fault: Callable
    runs: int = 30
    steps: int = 15
    workers: int = 3
    patience: int = 5  # uvicorn's default


SCENARIOS = {
    "one-killed": Scenario(one_killed),
    "all-killed": Scenario(all_killed),
    "node-killed-too": Scenario(node_killed_too),
    "replaced": Scenario(replaced, steps=45, patience=60),
    "paused": Scenario(paused, patience=60),
    "stale-checkpoint": Scenario(stale_checkpoint),
    "killer": Scenario(killer),
    "killer-one-worker": Scenario(killer, workers=1, patience=30),
    "many": Scenario(undisturbed, runs=300),
    "many-one-killed": Scenario(one_killed, runs=300),
}


def checks(service, fault, count, steps):
    with service.holding(0), ThreadPoolExecutor(4) as callers:
        runs = list(callers.map(service.create, ["work 1"] * count))
        service.wait_for_step(runs, 0)
    service.wait_for_step(runs, 2)
    yield from fault(service, runs)
    service.wait_until_nothing_is_left()  # an owner shows a run's end a moment after its row does
    expected = "finished", [str(number) for number in range(steps)]
    shown = map(service.show, runs)
    good = sum((it["status"], [each["text"] for each in it["results"]]) == expected for it in shown)
    pause = max(
        second.began - first.began
        for run in runs
        for first, second in pairwise(service.attempts(run)[1:])
    )
    yield f"{good} of {count} runs have finished; longest pause: {pause:.0f} s", good == count
    yield none_of("timers left", service.timers())
    service.program.stop()


if __name__ == "__main__":
    parser = Parser(__doc__, [*SCENARIOS, *single.SCENARIOS])
    parser.add_argument("--database", choices=DATABASES, help="[both]")
    parser.add_argument("--runs", type=int, default=300, metavar="N", help="at most [300]")
    asked = parser.parse_args()
    with Report() as report:
        for database in [asked.database] if asked.database else DATABASES:
            for name in asked.scenarios:
                with (
                    report.scenario(f"{name}-{database}") as directory,
                    DATABASES[database]() as postgres,
                ):
                    if name in single.SCENARIOS:
                        report.check(single.SCENARIOS[name](directory, postgres))
                        continue
                    fault, count, steps, workers, patience = SCENARIOS[name]
                    variables = {"STEPS": steps, "DRAIN": 3}  # the runs must outlast a drain
                    with Service(directory, postgres, workers, patience, **variables) as service:
                        report.check(checks(service, fault, min(count, asked.runs), steps))
