"""Finds the entry in docs/api that a class or method shares with its counterparts."""

import re
from collections.abc import Iterator

MODULES = (
    "uring.client.sync",
    "uring.client",
    "uring.integrations.django",
    "uring.integrations.sqlalchemy",
)
SHARED_WITH = {
    "Assignment": "Lock",
    "AssignmentSet": "Assignments",
    "Leadership": "Lock",
    "Partition": "Lock",
    "Run": "Lock",
    "TimerRun": "Run",
    "TimerSet": "Timers",
}
"""For each class, the class under which its remaining members are described."""


def candidates(target: str, module: str | None, cls: str | None) -> Iterator[str]:
    """Yield the entries that can stand for ``target`` in a docstring of ``module`` and ``cls``."""
    name = re.sub(r"^(uring|sync)\.([a-z_]+\.)*", "", target)
    for each in (name, f"{cls}.{name}"):
        owner, dot, member = each.removeprefix("Async").partition(".")
        while owner:
            yield from (f"{place}.{owner}{dot}{member}" for place in (module, *MODULES))
            owner = SHARED_WITH.get(owner, "")
