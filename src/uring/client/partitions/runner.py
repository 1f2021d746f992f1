"""Runs a partition's work, and offers the partition to another worker if it keeps failing."""

from collections.abc import Awaitable, Callable
from functools import partial
from typing import Any

from uring.client.partitions.partition import Partition
from uring.client.workers.error_text import describe_error
from uring.client.workers.restarts import FAILURES_REPORTED, RestartLoop
from uring.client.workers.tracing import Attributes, WorkScopes

FAILURES_MAX = 5
"""The number of consecutive failures after which the partition is offered to another worker."""
type Work = Callable[[Partition, WorkScopes], Awaitable[Any]]


class Runner(RestartLoop):
    def __init__(
        self,
        part: Partition,
        work: Work,
        open_scopes: Callable[[Attributes], WorkScopes],
        on_exit: Callable[[SystemExit], None],
    ) -> None:
        super().__init__(part, partial(open_scopes, {"uring.partition": part.number}), on_exit)
        self._part = part
        self._work = work

    async def _call(self, scopes: WorkScopes) -> None:
        await self._part.run(self._work(self._part, scopes))
        self._recover()

    def _on_failure(self, error: BaseException, scopes: WorkScopes) -> None:
        part = self._part
        with scopes.reporting(error):
            self._runtime.log.failure("the work on {part} has failed", part=part.title)
        if self._failures >= FAILURES_REPORTED:
            part._set_failing(describe_error(error))
        if self._failures >= FAILURES_MAX and not part.was_offered:
            part.give_up()

    def _recover(self) -> None:
        if self._failures:  # otherwise, keep the report that its items have not arrived
            self._part._set_failing(None)
        super()._recover()
