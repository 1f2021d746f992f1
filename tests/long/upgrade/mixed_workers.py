"""Workers of the latest release and of this checkout share timers, and are killed in turn."""

import time
from collections import defaultdict
from datetime import UTC, datetime
from itertools import pairwise
from pathlib import Path

from tests.long.deployment import run_deployed
from tests.long.runner import Parser, none_of
from tests.long.upgrade import killed_worker
from tests.long.upgrade.killed_worker import EVENTS, TIMERS
from tests.long.upgrade.kills import kill_in_turn
from tests.long.upgrade.programs import CURRENT
from tests.releases.catalog import LATEST
from tests.releases.installation import ENVIRONMENTS, install_release
from tests.support.programs import environment_for
from tests.support.waiting import wait_until

RATE = 60
"""The one-time timers that are due each second."""
RECURRING = 5
DRAIN_SECONDS = 60


def start_worker(site, label, python):
    command = [python, "-P", killed_worker.__file__, site.directory, label]
    return site.start(label, command, env=environment_for(python))


def set_timers(timers, seconds):
    """Return the runs that must take place, each as a name and a due time."""
    first = int(time.time()) + 2
    dues = {f"once-{number}": round(first + number / RATE, 1) for number in range(RATE * seconds)}
    timers.set_many({name: {"at": datetime.fromtimestamp(dues[name], UTC)} for name in dues})
    runs = {(name, round(due, 1)) for name, due in dues.items()}
    for number in range(RECURRING):
        timer = timers.set(f"again-{number}", every=1, missed="all")
        due = timer.due.timestamp()
        runs |= {(timer.name, round(due + second, 1)) for second in range(seconds)}
    return runs


def run_of(event):
    return event[4], round(float(event[5]), 1)


def share_timers(site, pythons, seconds):
    labels = [*pythons] * 2  # workers of one version also share with each other
    workers = [start_worker(site, label, pythons[label]) for label in labels]
    wait_until(lambda: len(site.events(EVENTS, "ready")) == len(workers))
    timers = site.client.timers(TIMERS)
    expected = set_timers(timers, seconds)
    killed = kill_in_turn(site, workers, seconds)

    def lost():
        return sorted(expected - set(map(run_of, site.events(EVENTS, "ended"))))

    end = time.monotonic() + DRAIN_SECONDS
    while (lost() or timers.list("once-", limit=1)) and time.monotonic() < end:
        time.sleep(0.5)
    programs = {each[4] for each in site.events(EVENTS, "ready")}
    yield "the workers run different releases", len(programs) == len(pythons)
    yield "no worker has ended by itself", not any(each.has_exited for each in workers)
    yield none_of("lost runs", lost())
    yield none_of("remaining one-time timers", [each.name for each in timers.list("once-")])
    yield none_of("overlapping attempts", site.events(EVENTS, "overlapped"))
    yield from check_repetitions(site.events(EVENTS, "began"), killed, pythons)


def check_repetitions(began, killed, labels):
    attempts = defaultdict(list)
    for each in began:
        attempts[run_of(each)].append(each)
    repeats = [pair for each in attempts.values() for pair in pairwise(each)]
    print(f"{len(attempts)} runs, {len(killed)} kills, {len(repeats)} repetitions")
    yield none_of("early starts", [each for each in began if each[2] < float(each[5])])
    yield none_of("repetitions without a kill", [it for it in repeats if it[0][1] not in killed])
    takeovers = {(first[3], second[3]) for first, second in repeats if first[3] != second[3]}
    print("taken over:", ", ".join(f"{old} by {new}" for old, new in sorted(takeovers)))
    for label in labels:
        yield f"another release took over from {label}", any(it[0] == label for it in takeovers)


def main():
    parser = Parser(__doc__, ["mixed-workers"])
    parser.add_argument("--seconds", type=int, default=25, help="the duration of the kills")
    parser.add_argument(
        "--environments",
        type=Path,
        default=ENVIRONMENTS,
        help="the folder in which the release is installed; default: within this environment",
    )
    asked = parser.parse_args()
    pythons = {"new": CURRENT, "old": install_release(LATEST, asked.environments)}
    run_deployed(asked.scenarios, lambda _, site: share_timers(site, pythons, asked.seconds))


if __name__ == "__main__":
    main()
