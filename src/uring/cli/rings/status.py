"""Reads where a ring's vnodes are, in one form for "mring" and for named rings."""

import shlex
from collections.abc import Hashable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from typing import TYPE_CHECKING, Any, cast

from attrs import frozen

from uring.cli import exit_codes
from uring.cli.exit_codes import Stop
from uring.client.sync import Client
from uring.core.diagnosis.findings import Finding
from uring.core.diagnosis.named_rings import check_named_ring
from uring.core.diagnosis.ring_orders import orders_in
from uring.core.recipes.partitions import ranges
from uring.core.recipes.problems import PREFIX, PROCESSES_MAX, ProcessProblems, ring_suffix
from uring.core.recipes.rings.advice import missing_ring_text
from uring.core.recipes.rings.fields import RESERVED_NAME
from uring.errors import NotFound, PreconditionFailed, UringError

if TYPE_CHECKING:
    from uring.core.named_rings.summary import Summary

HANDOFFS_MAX = 20_000
"""How many handoffs of "mring" are listed.  The node reads the whole ring for each page."""
PAGE_HANDOFFS = 1000
type Warnings = dict[Hashable, list[str]]
"""Lines that say what is wrong, and which command helps.  A problem's key contains no counts."""


@frozen
class RingStatus:
    is_settled: bool
    pending: int
    moves: Sequence[Mapping[str, Any]]
    """The moves, as in the response of GET /rings.  For "mring", some may be left out."""
    warnings: Warnings
    leftovers: int = 0
    loading: int = 0

    @property
    def problems(self) -> list[str]:
        return [line for lines in self.warnings.values() for line in lines]

    @property
    def has_only_leftovers(self) -> bool:
        return self.leftovers > 0 and not self.pending


def ring_names(client: Client) -> list[str]:
    default = [] if client.ring_size() is None else [RESERVED_NAME]
    return default + [each["name"] for each in client.all_rings()]


def read_summary(client: Client, name: str) -> Summary:
    """Return a named ring's summary, or exit with the names of the existing rings."""
    for summary in client.all_rings():
        if summary["name"] == name:
            if error := summary.get("error"):
                raise Stop(exit_codes.CONFLICT, error)
            return cast("Summary", summary)
    raise _no_such_ring(name, ring_names(client))


def _no_such_ring(name: str, names: Sequence[str]) -> Stop:
    others = f"there is no ring {name!r}; the cluster has: {', '.join(names)}"
    return Stop(exit_codes.NOT_FOUND, others if names else missing_ring_text(name))


@contextmanager
def explaining_missing_ring(client: Client, name: str) -> Iterator[None]:
    """If the block fails because the ring does not exist, name the rings that do."""
    try:
        yield
    except (NotFound, PreconditionFailed) as error:
        names = ring_names(client)
        if name in names or not names:
            raise
        if name == RESERVED_NAME:
            text = f"{error}.  For a named ring, pass --ring; the cluster has: {', '.join(names)}"
            raise Stop(exit_codes.code_of(error), text) from error
        raise _no_such_ring(name, names) from error


def read_status(client: Client, name: str) -> RingStatus:
    if name == RESERVED_NAME:
        return default_status(client, client.ring_handoffs(count=PAGE_HANDOFFS))
    return named_status(read_summary(client, name))


def named_status(summary: Mapping[str, Any]) -> RingStatus:
    return RingStatus(
        summary["settled"],
        summary["pending"],
        summary["moves"],
        _named_warnings(summary),
        summary["leftovers"],
        sum(each["vnodes"] for each in orders_in(summary, "loading")),
    )


def named_problems(summary: Mapping[str, Any]) -> Iterator[str]:
    for lines in _named_warnings(summary).values():
        yield from lines


def _named_warnings(summary: Mapping[str, Any]) -> Warnings:
    warnings: Warnings = {}
    if not summary["workers"]:
        warnings["empty"] = ["the ring has no workers; start one"]
    for finding in check_named_ring(summary):
        warnings[finding.identity] = finding_lines(finding)
    return warnings


def finding_lines(finding: Finding) -> list[str]:
    details = (f"  {line}" for line in (*finding.evidence, *finding.next))
    return [f"{finding.subject}: {finding.text}", *details]


def read_handoffs(client: Client) -> dict[str, Any]:
    """Return the handoffs of "mring", with the following pages appended to the first."""
    found = client.ring_handoffs(count=PAGE_HANDOFFS)
    listed = found["handoffs"]
    page = listed
    while len(page) == PAGE_HANDOFFS and len(listed) < HANDOFFS_MAX:
        page = client.ring_handoffs(page[-1]["vnode"] + 1, count=PAGE_HANDOFFS)["handoffs"]
        listed.extend(page)
    return found


def default_status(client: Client, handoffs: Mapping[str, Any]) -> RingStatus:
    """Return the status of "mring", given the response of GET /mring/handoff."""
    numbers: dict[tuple[str, str | None], list[int]] = {}
    for each in handoffs["handoffs"]:
        numbers.setdefault((each["owner"], each["target"]), []).append(each["vnode"])
    moves = [
        {"source": source, "target": target, "vnodes": len(vnodes), "ranges": ranges(vnodes)}
        for (source, target), vnodes in numbers.items()
    ]
    targets = list(dict.fromkeys(target for _, target in numbers))
    warnings: Warnings = dict(_default_problems(handoffs["nodes"], targets))
    pending = handoffs["waiting"]
    if pending:
        warnings |= _read_default_reports(client)
    return RingStatus(not (pending or warnings), pending, moves, warnings)


def _read_default_reports(client: Client) -> Warnings:
    """Return the reasons that the workers of "mring" give for their stuck handoffs."""
    try:
        items = client.page(PREFIX, limit=PROCESSES_MAX).items
    except UringError as error:  # a token with prefixes may read the ring, but not these keys
        return {"unread": [f"the workers' reports could not be read: {error}"]}
    return {
        report.subject: [f"{report.subject} {report.text}"]
        for process in filter(None, map(ProcessProblems.of, items))
        for report in process.reports
        if report.subject.endswith(ring_suffix(RESERVED_NAME))
    }


def _default_problems(
    workers: Sequence[Mapping[str, Any]], targets: Sequence[str | None]
) -> Iterator[tuple[Hashable, list[str]]]:
    for each in workers:
        if each["vnodes"] and not each["alive"]:
            text = (
                f"{each['node']} has exited, and its {each['vnodes']} vnodes are not served: "
                "start it again, or give up its data by: uring ring abandon "
                f"{shlex.quote(each['node'])}"
            )
            yield ("owner", each["node"]), [text]
    running = {each["node"] for each in workers if each["alive"]}
    for target in targets:
        if target is None:
            yield "empty", ["no node is left to receive vnodes; start a worker"]
        elif target not in running:
            text = (
                f"vnodes cannot move to {target}, because it is not running: start it, or run: "
                f"uring ring remove {shlex.quote(target)}"
            )
            yield ("target", target), [text]
