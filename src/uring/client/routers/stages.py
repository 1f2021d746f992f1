"""The stages of a ``LiveKey`` and of its lifespan, and the transitions between them.

A key never returns to an earlier stage.  Its next ownership is another ``LiveKey``.
"""

from enum import Enum, auto


class Stage(Enum):
    CLAIMING = auto()
    """The key's first stage: the worker is trying to become its owner."""
    STARTING = auto()
    """The worker owns the key, and is entering its lifespan, which can already spawn tasks."""
    LIVE = auto()
    """The key's lifespan has started, and the key admits calls unless it is closed."""
    ENDING = auto()
    """The remaining uses have been interrupted, and the lifespan exits after them."""
    RELEASING = auto()
    """The key's lifespan has exited, and the worker is giving up its ownership in the cluster."""
    LINGERING = auto()
    """A ``RingRouter``'s key has ended, but keeps its vnode here until abandoned uses return."""
    DONE = auto()
    """The ownership is over, or has never begun.  A new request can start the key again."""


ACTIVE = (Stage.STARTING, Stage.LIVE)
"""The stages in which the application has the key, and has not been told to give it up."""

TRANSITIONS: dict[tuple[Stage, Stage], str] = {
    (Stage.CLAIMING, Stage.STARTING): "the worker has become the owner",
    (Stage.CLAIMING, Stage.DONE): "another worker owns the key, or this one cannot take it",
    (Stage.STARTING, Stage.LIVE): "the lifespan has yielded, or there is none",
    (Stage.STARTING, Stage.ENDING): "the lifespan has failed to start",
    (Stage.STARTING, Stage.RELEASING): "the key has ended while it waited for file descriptors",
    (Stage.STARTING, Stage.DONE): "the event loop is closing",
    (Stage.LIVE, Stage.ENDING): "the key is idle, released, closed and unused, or lost",
    (Stage.ENDING, Stage.RELEASING): "the lifespan has exited",
    (Stage.ENDING, Stage.DONE): "the event loop is closing",
    (Stage.RELEASING, Stage.LINGERING): "the key belongs to a RingRouter",
    (Stage.RELEASING, Stage.DONE): "the worker has deleted the record, or left it to a sweep",
    (Stage.LINGERING, Stage.DONE): "the last use has returned",
}
"""Every possible change of a key's stage, with its cause."""


class LifespanStage(Enum):
    """How far the application's context manager has come.  It runs in a task of its own."""

    ENTERING = auto()
    """The lifespan has not yielded yet.  A key without a lifespan stays in this stage."""
    ENTERED = auto()
    CANCELLED = auto()
    """The lifespan's task was cancelled after it had yielded, which ends the key."""
    FAILED_TO_EXIT = auto()
