"""Keeps a client from using the leases of a previous cluster, whose IDs a new cluster reuses."""

from collections.abc import Iterator, Mapping
from typing import Any

from uring.client.transport.commands import Command
from uring.client.transport.requests import Answer
from uring.core.recipes.known_cluster import REPLACED
from uring.errors import Conflict, NotFound

LEASES_MAX = 10_000
"""How many leases are remembered.  Those that were unused for the longest time are dropped."""
_CLUSTER_NUMBERS = ("revision", "created", "lease")


class LeaseLedger:
    """The IDs of the leases that a client has used, in this cluster and in previous ones."""

    def __init__(self) -> None:
        self.previous: dict[int, None] = {}
        self._current: dict[int, None] = {}

    def note(self, command: Command, answer: Answer) -> None:
        """Record the lease that a successful command has created, renewed or ended."""
        name = command.name
        if name in ("Revoke", "Unlock"):
            self._current.pop(command.fields["lease"], None)
        elif name in ("KeepAlive", "Lock"):
            _add(self._current, command.fields["lease"])
        elif name == "Grant" and isinstance(answer.data, Mapping):
            _add(self._current, answer.data.get("id", 0))

    def cluster_replaced(self) -> None:
        for lease in self._current:
            _add(self.previous, lease)
        self._current.clear()

    def refusal(self, command: Command) -> Answer | None:
        """If ``command`` uses a previous cluster's lease, return the reply for an expired lease."""
        if command.name == "Lease" or not any(it in self.previous for it in _leases(command)):
            return None
        if command.name == "Unlock":
            return Answer(0, 200, {"held": False})
        kind = Conflict if command.name in ("Put", "Txn") else NotFound
        problem = {"code": kind.code, "detail": f"the lease does not exist, because {REPLACED}"}
        return Answer(0, kind.status, None, problem)


def depends_on_cluster(command: Command) -> bool:
    """Return whether ``command`` has a revision or a lease, which only its own cluster knows."""
    fields = command.fields
    if not isinstance(fields, Mapping):
        return False
    if command.name == "Lock":  # without a token, it creates its lease
        return "token" in fields
    return (
        any(fields.get(name) for name in ("revision", "if_revision", "cursor"))
        or any(it.get("target") in _CLUSTER_NUMBERS and it.get("to") for it in _conditions(fields))
        or any(_leases(command))
    )


def _conditions(fields: Mapping[str, Any]) -> Iterator[Mapping[str, Any]]:
    return (each for each in fields.get("compare", ()) if isinstance(each, Mapping))


def _leases(command: Command) -> Iterator[int]:
    fields = command.fields
    if not isinstance(fields, Mapping):
        return
    found = [fields.get("lease")]
    found += [each.get("to") for each in _conditions(fields) if each.get("target") == "lease"]
    for operation in (*fields.get("then", ()), *fields.get("else", ())):
        match operation:
            case {"Put": {"lease": lease}}:
                found.append(lease)
    yield from (each for each in found if isinstance(each, int))


def _add(leases: dict[int, None], lease: int) -> None:
    leases.pop(lease, None)
    leases[lease] = None
    if len(leases) > LEASES_MAX:
        del leases[next(iter(leases))]
