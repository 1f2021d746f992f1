"""Remembers how a worker's recent rollbacks have ended, until their commands have read that."""

from __future__ import annotations

import time
from itertools import accumulate

from uring.client.named_rings.backups.records import encode_name
from uring.client.named_rings.folders.swapping import SetAside
from uring.client.named_rings.orders.source import Load
from uring.core.recipes.problems import TEXT_LENGTH
from uring.core.recipes.worker_reports import RollbackOutcome

KEEP_SECONDS = 30.0
OUTCOMES_MAX = 16
NAMES_LENGTH = 16_000
"""Keeps the worker's report small.  The operator finds the remaining names on its disk."""


class Outcomes:
    """Threads note the outcomes, and the event loop reads them."""

    def __init__(self) -> None:
        self._by_vnode: dict[int, tuple[float, RollbackOutcome]] = {}

    def recent(self) -> tuple[RollbackOutcome, ...]:
        noted = sorted(self._by_vnode.copy().values(), key=lambda each: each[0])[-OUTCOMES_MAX:]
        return tuple(
            outcome for moment, outcome in noted if time.monotonic() < moment + KEEP_SECONDS
        )

    def note_refusal(self, load: Load, error: Exception) -> None:
        text = str(error)[:TEXT_LENGTH].encode(errors="replace").decode()
        self._note(load, RollbackOutcome(load.vnode, load.token, refusal=text))

    def note_swap(self, load: Load, set_aside: SetAside) -> None:
        folder, files = set_aside
        names = [encode_name(each) for each in files]
        fitting = sum(length <= NAMES_LENGTH for length in accumulate(map(len, names)))
        listed = tuple(names[:fitting])
        self._note(load, RollbackOutcome(load.vnode, load.token, "", folder, len(files), listed))

    def _note(self, load: Load, outcome: RollbackOutcome) -> None:
        if load.order.kind == "rollback":
            self._by_vnode[load.vnode] = time.monotonic(), outcome
