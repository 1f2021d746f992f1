"""How the application's calls and tasks behave.  Many were not written for a router."""

import math
from typing import NamedTuple

from attrs import evolve, frozen

BRIEF_SECONDS = 0.05
CANCELLABLE = ("read", "download", "events", "socket")


class Step(NamedTuple):
    kind: str
    seconds: float
    is_in_thread: bool = False
    waits_for_client: bool = False


@frozen
class Habit:
    steps: tuple[Step, ...]
    notices_disconnect: bool = True
    cleanup_seconds: float = 0.001
    """How long a call takes after it has noticed a disconnect, unless it is cancelled."""
    thread_seconds: float = 0.0
    """How long it happens to stay in a thread after its interruption."""
    cancelled_seconds: float = 0.001


def brief(random):
    return Habit((Step(random.choice(("read", "request")), random.uniform(0.0, BRIEF_SECONDS)),))


def unfinished(random, longest):
    """Return a request whose body arrives late, and which the application then rejects."""
    waiting = Step("upload", random.uniform(0.0, longest), waits_for_client=True)
    return Habit((waiting, Step("request", random.choice((0.01, 0.5)))))


def listener(random):
    steps = Step("read", 0.01), Step(random.choice(("socket", "events")), math.inf)
    return Habit(steps, cleanup_seconds=random.choice((0.001, 0.2)))


def task(random, longest):
    steps = (Step("task", random.uniform(0.0, longest)),)
    return Habit(steps, cancelled_seconds=random.choice((0.001, 0.2)))


def lasting(random, longest):
    """Return a call that takes up to ``longest`` seconds in a step, or never ends by itself."""
    if random.random() < 0.3:
        return listener(random)
    long = random.uniform(0.0, longest)
    stream = random.choice((long, math.inf))
    steps = random.choice(
        (
            (Step("read", math.inf),),
            (Step("read", long), Step("background", 0.01)),
            (Step("read", 0.01), Step("download", stream)),
            (Step("request", long),),
            (Step("request", long), Step("download", stream)),
            (Step("request", 0.01), Step("upload", long), Step("request", 0.1)),
            (Step("request", 0.01), Step("background", long)),
        )
    )
    return Habit(steps, cleanup_seconds=random.choice((0.001, 0.2)))


def stubborn(random, habit, longest):
    """Return ``habit`` with some resistance to its end."""
    long = random.uniform(0.0, longest)
    # Nothing but a stop would end any other call that hangs, and its vnode could never move.
    may_hang = all(step.kind in CANCELLABLE for step in habit.steps)
    threaded = tuple(it._replace(is_in_thread=it.seconds < math.inf) for it in habit.steps)
    changes = random.choice(
        (
            {"notices_disconnect": False},
            {"notices_disconnect": False},
            {"notices_disconnect": False, "thread_seconds": long},
            {"notices_disconnect": False, "cancelled_seconds": long},
            {"cleanup_seconds": long},
            {"cleanup_seconds": math.inf if may_hang else longest},
            {"steps": threaded},
        )
    )
    return evolve(habit, **changes)
