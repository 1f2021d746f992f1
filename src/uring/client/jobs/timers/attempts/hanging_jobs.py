"""Reports a job without a time limit that has kept other timers from starting for a long time.

A slow job looks the same as one that hangs.  Long runs are therefore a problem only if they fill a
whole worker, or all slots of a concurrency key, while timers wait for them.  Even then ``health()``
does not fail, because a liveness probe would kill every attempt of a job that is only slow.
"""

from uring.client.jobs.run import Run
from uring.client.jobs.timers.state import WorkerState
from uring.client.problems import Problem
from uring.core.recipes.jobs.retry_and_crash_rules import HANGING_SECONDS

CHECK_SECONDS = 10.0


class HangingJobs:
    def __init__(self, state: WorkerState, concurrency: int) -> None:
        self._state = state
        self._concurrency = concurrency
        self._runtime = state.context.runtime
        self._problem = Problem(
            state.context, f"the job of the timers {state.name!r}", fails_health=False
        )

    async def run(self) -> None:
        """Check the running jobs regularly, until cancelled."""
        while True:
            await self._runtime.sleep(CHECK_SECONDS)
            if (found := self._find()) is None:
                self._problem.resolve()
                continue
            run, blocked = found
            remedy = "set time_limit= to the longest time that it may take"
            if run._give_up_call is not None:
                remedy = "give the callback's own calls a timeout, because on_give_up has no limit"
            self._problem.report(
                f"has been running the timer {run.timer!r:.100} for over {HANGING_SECONDS} s, and "
                f"{blocked} has no room for overdue timers; restart the process if the job hangs, "
                f"and {remedy}"
            )

    def close(self) -> None:
        self._problem.resolve()

    def _find(self) -> tuple[Run, str] | None:
        """Return a run that keeps timers from starting, and a description of what it blocks."""
        state = self._state
        if state.job.options.time_limit is not None or state.pause.is_paused:
            return None
        since = self._runtime.seconds() - HANGING_SECONDS
        runs = [it for it in state.job.running() if it._execution and it._execution.began <= since]
        if len(runs) >= self._concurrency and state.selection.queue.has_late_timers():
            return runs[0], "this worker"
        for run in runs:
            key = run.concurrency_key
            if key is not None and state.selection.queue.is_key_stalled(key, since):
                return run, f"the key {key!r:.100}"
        return None
