"""Waits until a ring's vnodes have moved, and shows the progress."""

import math
import sys
import time
from collections.abc import Iterator
from contextlib import closing

import click

from uring.cli.progress import ProgressLine, warn
from uring.cli.rings.output import leftovers_text
from uring.cli.rings.status import RingStatus, Warnings, read_status
from uring.client.sync import Client
from uring.core.diagnosis.ring_orders import loading_text
from uring.errors import OutcomeUnknown, Overloaded, Unavailable

POLL_SECONDS = 0.25
REPORT_SECONDS = 2.0
"""The shortest interval between two lines of progress, or two reports of problems."""


def wait_for_ring(client: Client, name: str, timeout: float) -> RingStatus:
    """Return the ring's status once it is settled, or after ``timeout`` seconds."""
    with closing(_Display()) as display:
        for status in _poll(client, name, time.monotonic() + timeout):
            display.update(status)
            if status.is_settled:
                break
    return status


def _poll(client: Client, name: str, deadline: float) -> Iterator[RingStatus]:
    """Yield at least one status.  Raise the client's error if the cluster is down at the end."""
    # A mistyped endpoint must not cause an endless wait.
    may_retry = deadline < math.inf
    has_warned = False
    while True:
        try:
            yield read_status(client, name)
        except (Unavailable, Overloaded, OutcomeUnknown) as error:
            if not may_retry or time.monotonic() >= deadline:
                raise
            if not has_warned:
                warn(f"waiting for the cluster: {error}")
            has_warned = True
        else:
            if time.monotonic() >= deadline:
                return
            may_retry = True
            has_warned = False
        time.sleep(POLL_SECONDS)


class _Display:
    """Shows progress on stderr: a bar on a terminal, and an occasional line elsewhere."""

    def __init__(self) -> None:
        self._is_terminal = sys.stderr.isatty()
        self._moved = 0
        self._pending = 0
        self._loading = 0
        self._line = ""
        self._warnings: Warnings = {}
        self._reported_at = -math.inf

    def update(self, status: RingStatus) -> None:
        # The total grows if another worker joins or leaves meanwhile.
        self._moved += max(0, self._pending - status.pending)
        self._pending = status.pending
        total = self._moved + self._pending
        is_due = status.is_settled or time.monotonic() >= self._reported_at + REPORT_SECONDS
        if is_due:
            self._reported_at = time.monotonic()
            self._report(status)
        if not total:
            return
        line = f"{self._moved} of {total} vnodes have moved"
        if self._is_terminal:
            ProgressLine(line, total, "", lambda: self._moved).draw()
            self._line = line
        elif is_due and line != self._line:
            click.echo(line, err=True)
            self._line = line

    def _report(self, status: RingStatus) -> None:
        if status.loading not in (0, self._loading):
            self.close()
            click.echo(loading_text(status.loading), err=True)
        self._loading = status.loading
        warnings = dict(status.warnings)
        if status.has_only_leftovers:
            warnings["leftovers"] = [leftovers_text(status)]
        for key, lines in warnings.items():
            if key not in self._warnings:
                for line in lines:
                    warn(line)
        self._warnings = warnings

    def close(self) -> None:
        if self._is_terminal and self._line:
            click.echo(err=True)
