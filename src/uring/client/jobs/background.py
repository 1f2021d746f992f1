"""Runs a worker for partitions, items or an election in the background, beside the jobs."""

from collections.abc import Awaitable, Callable

from uring.client.context import Context
from uring.client.jobs.lifecycle import Service
from uring.client.workers.joining import JoinLoop


class BackgroundWorker(Service):
    """Runs ``serve()`` in the background until ``interrupt()`` makes it return.

    As a Service, the worker is known to the client's ``close`` and ``health``, like a schedule.  No
    caller is waiting to handle its errors, so it retries while the cluster is unavailable or full.
    """

    def __init__(
        self,
        context: Context,
        title: str,
        serve: Callable[[], Awaitable[None]],
        interrupt: Callable[[], None],
    ) -> None:
        super().__init__(context)
        self._description = title
        self._serve = serve
        self._interrupt = interrupt
        self._join_loop = JoinLoop(context, f"the worker for {title}", is_starting=True)
        self._is_serving = False

    @property
    def _title(self) -> str:
        return self._description

    @property
    def is_active(self) -> bool:
        """Whether this worker is running here.  False in a forked child that inherited it."""
        return self._is_running and not self._runtime.has_ended(self._loop)

    def begin(self, previous: BackgroundWorker | None = None) -> None:
        """Start serving in the background.

        ``previous`` is the worker from an earlier ``start()`` call on the same object.  If that
        worker is still stopping, this worker waits for it first.
        """
        if previous is not None and not previous.is_active:
            previous = None
        if previous is not None and not previous.is_stopping:
            raise RuntimeError(f"{self._title} is already running; call stop() first")
        self._register(None)
        self._serving = self._runtime.start(self._keep_trying(previous), self._ended)
        self._ended()  # with Twisted, the task can finish before start() returns

    def _on_shutdown_timeout(self) -> None:
        """Keep ``client.close()`` from waiting for the partitions or the election once more."""
        workers = self._context.state.workers
        for each in list(workers):
            if not isinstance(each, Service) and getattr(each, "_is_stopping", False):
                del workers[each]

    def _wake(self) -> None:
        self._join_loop.stop()
        if self._is_serving:
            self._interrupt()

    async def _keep_trying(self, previous: BackgroundWorker | None) -> None:
        if previous is not None:
            await previous._until_stopped()
        await self._join_loop.run(self._serve_once)

    async def _serve_once(self) -> None:
        self._is_serving = True
        try:
            await self._serve()
        finally:
            self._is_serving = False
