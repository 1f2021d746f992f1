"""Findings about assignment sets whose items are failing or have never had a worker."""

from __future__ import annotations

import shlex
from collections.abc import Iterable, Iterator, Mapping
from typing import Any

from uring.core.diagnosis.findings import Finding, Kind
from uring.core.recipes.assignments import Keys


def check_assignments(
    sets: Iterable[Mapping[str, Any]], partitions: Iterable[Mapping[str, Any]]
) -> Iterator[Finding]:
    """Yield findings based on the responses of GET /assignments and GET /partitions."""
    # Report a missing worker here only for sets whose partitions do not exist yet.  For the other
    # sets, the partition checks report it.
    started = {each["name"] for each in partitions}
    for each in sets:
        name = each["name"]
        subject = f"assignments {name!r}"
        if each["failing"]:
            yield Finding(
                Kind.FAILING_ITEMS,
                subject,
                f"the work on {each['failing']} of {each['items']} items fails, or does not stop",
                next=[f"uring assignments list {shlex.quote(name)} --failing  # shows the errors"],
            )
        if not each["workers"] and Keys(name).partitions not in started:
            yield Finding(
                Kind.UNSERVED,
                subject,
                f"none of {each['items']} items is served: no worker has started",
                next=[f"start the program that calls client.assignments({name!r}).run"],
            )
