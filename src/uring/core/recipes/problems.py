"""The keys in which client processes publish their problems for ``uring doctor``.

A process's key, ``problems/LEASE``, exists only while some of its work is stuck.
"""

from typing import Literal

from uring.core.recipes.stored_json import Stored

PREFIX = "problems/"
PROBLEMS_MAX = 20
"""The maximum number of problems in one key."""
PROCESSES_MAX = 200
"""The maximum number of client processes whose problem reports are read."""
TEXT_LENGTH = 500
STUCK_HANDOFF = "has a stuck handoff"
FAILING_STEP = "keeps failing"
"""How a ring worker's report begins if it cannot send a vnode, or cannot open or drop one."""
_STUCK_WITHOUT_TOPIC = ("has a stuck handoff", "keeps failing")
"""The same for a ``RingMember``, whose reports have no topic.  These texts can never change."""
type Topic = Literal["", "stuck", "kept", "backup", "disk"]
"""The topic of a ring worker's report: a stuck handoff or step, a kept copy, its backup or disk."""
ProblemKind = Literal["cluster", "database", "outbox", "worker", "clock", "divergence"]


class ProblemReport(Stored, frozen=True):
    """One problem.  ``subject`` followed by ``text`` forms a sentence."""

    subject: str
    text: str
    kind: str = "worker"
    """A :data:`ProblemKind`, or a kind of a later release."""
    topic: str = ""
    """A :data:`Topic`, or a topic of a later release."""

    @property
    def is_stuck(self) -> bool:
        """Whether a ring worker's report is about a handoff or a step that makes no progress."""
        return self.topic == "stuck" if self.topic else self.text.startswith(_STUCK_WITHOUT_TOPIC)


class ProcessProblems(Stored, frozen=True):
    """The problems of one process, stored in ``problems/LEASE``."""

    process: str
    reports: tuple[ProblemReport, ...] = ()


def ring_worker_subject(ring: str, worker: str) -> str:
    """Return the subject of a ring worker's reports.  Nodes find the reports by it."""
    return f"the worker {worker!r}{ring_suffix(ring)}"


def ring_suffix(ring: str) -> str:
    return f" of the ring {ring!r}"
