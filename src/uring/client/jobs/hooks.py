"""Calls a job inside the hooks registered with ``client.around_jobs``.

Once the job has run, a hook cannot change its outcome from failure to success, or vice versa.
"""

import inspect
from collections.abc import Callable, Iterator
from contextlib import AsyncExitStack, ExitStack, contextmanager
from typing import Any

from uring.client.jobs.log_filter import current_job
from uring.client.jobs.run import RUN, Run, current_run

type OnError = Callable[[BaseException], None]
"""A callback that receives the job's exception before the hooks see it."""


def call_blocking(
    function: Callable[[Any], Any], run: Run, on_error: OnError, presented: Any
) -> None:
    """Call a blocking job inside the hooks.  ``presented`` is the blocking wrapper for ``run``."""
    token = current_job.set((run.name, run.timer, run.id, run.attempt))
    run_token = current_run.set(run)
    try:
        if not run._context.job_hooks:
            _check_result(function, function(presented))
            return
        outcome = _Outcome(run, on_error)
        with outcome.enforced(), ExitStack() as hooks:
            for hook in run._context.job_hooks:
                hooks.enter_context(hook(presented))
            with outcome.recorded():
                _check_result(function, function(presented))
    finally:
        current_run.reset(run_token)
        current_job.reset(token)


async def call_async(function: Callable[[Run], Any], run: Run, on_error: OnError) -> None:
    """Await a job inside the hooks.

    Run this in its own task, because it sets context variables and never resets them.
    """
    current_job.set((run.name, run.timer, run.id, run.attempt))
    current_run.set(run)
    if not run._context.job_hooks:
        await _await_job(function, run)
        return
    outcome = _Outcome(run, on_error)
    with outcome.enforced():
        async with AsyncExitStack() as hooks:
            for hook in run._context.job_hooks:
                if hasattr(manager := hook(run), "__aenter__"):
                    await hooks.enter_async_context(manager)
                else:
                    hooks.enter_context(manager)
            with outcome.recorded():
                await _await_job(function, run)


async def _await_job(function: Callable[[Run], Any], run: Run) -> None:
    result = function(run)
    _check_result(function, await result if inspect.isawaitable(result) else result)


def _check_result(function: object, result: object) -> None:
    """Raise TypeError if the job returned a coroutine or generator, whose body has not run."""
    if result is None:
        return
    if inspect.iscoroutine(result):
        result.close()
        raise TypeError(f"{function!r} must not return a coroutine that nothing awaits")
    if inspect.isgenerator(result) or inspect.isasyncgen(result):
        raise TypeError(f"{function!r} has not run, because it contains `yield`")


class _Outcome:
    def __init__(self, run: Run, on_error: OnError) -> None:
        self._run = run
        self._on_error = on_error
        self._was_called = False
        self._error: BaseException | None = None

    @contextmanager
    def recorded(self) -> Iterator[None]:
        """Wrap the call to the job, and record that it was called and what it raised."""
        self._was_called = True
        try:
            yield
        except BaseException as error:
            self._error = error
            if not isinstance(error, GeneratorExit):
                self._on_error(error)
            raise

    @contextmanager
    def enforced(self) -> Iterator[None]:
        """Wrap the hooks, so that they cannot change the job's outcome.

        The job's exception is re-raised even if a hook suppressed it.  An exception that a hook
        raises after the job has run is only logged.
        """
        try:
            yield
        except Exception as error:
            if not self._was_called or error is self._error:
                raise
            text = f"an around_jobs hook failed after {RUN}"
            self._run._runtime.log_error(text, error, **self._run._log_fields)
        if self._error is not None:
            raise self._error
        if not self._was_called:
            raise RuntimeError("the job was not called, because an around_jobs hook failed")
