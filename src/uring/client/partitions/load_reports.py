"""A worker's status report, which lists the load of each partition and any failing partitions."""

from itertools import count
from typing import Any

from attrs import define, field

from uring.client.calls.keys import KeyCalls
from uring.client.partitions.load_meter import SAMPLE_SECONDS, LoadMeter
from uring.core.recipes.partition_workers import REPORT_DELAY_SECONDS, Report, has_changed
from uring.core.recipes.transactions import put_op
from uring.errors import UringError
from uring.utils.runtime.base import Cancellable, Runtime

REPORT_SAMPLES = 3
"""The minimum number of samples between load reports, which amounts to 12 seconds."""
_GOLDEN = 0x9E3779B97F4A7C15
"""2**64 divided by the golden ratio.  Multiplying by it spreads consecutive lease IDs evenly."""


@define(eq=False)
class LoadReporter:
    """Maintains a worker's ``reports/ID`` key, which is attached to the worker's lease."""

    _calls: KeyCalls
    _runtime: Runtime
    _key: str
    _lease: int
    meters: dict[int, LoadMeter] = field(factory=dict, init=False)
    """Maps each partition number to the meter that measures its load."""
    _report: Report = field(factory=Report, init=False)
    _stored: dict[str, Any] | None = field(default=None, init=False)
    _storing: Cancellable | None = field(default=None, init=False)
    _is_closed: bool = field(default=False, init=False)

    def put_op(self) -> dict[str, Any]:
        self._report.update_loads()
        return put_op(self._key, self._report.encode(), self._lease)

    def received(self, token: int) -> None:
        if token > self._report.seen:
            self._report.seen = token
            self._store_soon()

    def set_failing(self, number: int, error: str | None) -> None:
        """Report a partition's first error since it has worked, or with None, that it works."""
        if (error is not None) != (number in self._report.failing):
            self._report.failing ^= {number}
            if error is None:
                del self._report.errors[number]
            else:
                self._report.errors[number] = error
            self._store_soon()

    def set_item_count(self, number: int, items: int) -> None:
        """Report a partition's items as its load, which then needs no periodic measurement."""
        self._report.item_counts[number] = items
        self._store_soon()

    def forget(self, number: int) -> None:
        self.meters.pop(number, None)
        self._report.item_counts.pop(number, None)
        self.set_failing(number, None)

    def report_loads(self) -> None:
        """Start sending periodic load reports.

        From then on, other changes, such as failing partitions, wait for the next periodic report.
        """
        self._storing = self._runtime.spawn(self._store_regularly())

    def close(self) -> None:
        self._is_closed = True
        if self._storing is not None:
            self._storing.cancel()

    def _store_soon(self) -> None:
        if self._storing is None and not self._is_closed:
            self._storing = self._runtime.spawn(self._store())

    async def _store(self) -> None:
        await self._runtime.sleep(REPORT_DELAY_SECONDS)
        while (put := self.put_op()) != self._stored:
            self._stored = put if await self._try(put) else None
            await self._runtime.sleep(REPORT_DELAY_SECONDS)
        self._storing = None

    async def _store_regularly(self) -> None:
        runtime = self._runtime
        stored = self.put_op()
        # Derive an offset from the lease ID, so that workers that start together do not all report
        # at the same time.
        period = REPORT_SAMPLES * SAMPLE_SECONDS
        phase = self._lease * _GOLDEN % 2**64 / 2**64 * period
        samples_before, wait = divmod((phase - runtime.wall_time()) % period, SAMPLE_SECONDS)
        due = runtime.seconds() + wait
        for number in count(-int(samples_before)):
            await runtime.sleep(due - runtime.seconds())
            now = runtime.seconds()
            due += SAMPLE_SECONDS * max(1, 1 + (now - due) // SAMPLE_SECONDS)
            for meter in self.meters.values():
                meter.sample(now)
            if number % REPORT_SAMPLES:
                continue
            loads = {n: it for n, meter in self.meters.items() if (it := meter.load()) is not None}
            if has_changed(self._report.loads, loads) or stored != self.put_op():
                self._report.loads = loads
                put = self.put_op()
                if await self._try(put):
                    stored = put

    async def _try(self, put: dict[str, Any]) -> bool:
        try:
            await self._calls.txn(then=[put], repeatable=True)
        except UringError as error:
            self._runtime.log.info("could not store a worker's report: {error}", error=error)
            return False
        return True
