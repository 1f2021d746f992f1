"""The guarantees of ``shutdown_timeout``."""

from functools import partial

from tests.long.sim.jobs.timer_model import PREFIX

TIMEOUTS = (None, None, None, None, None, 0, 0.05, 0.5)
LATE_SECONDS = 1.5
"""How long after the timeout ``run()`` may return."""
MARGIN_SECONDS = 0.01
LONG_SECONDS = 0.15
STOP_SHARE = 0.6
"""The share of long attempts whose worker is stopped.  The faults rarely hit one."""


class Shutdowns:
    def __init__(self, workload):
        self._random = workload.world.random("shutdowns")
        self.timeout = self._random.choice(TIMEOUTS)
        self._workload = workload
        self._world = workload.world
        self._running = set()
        self._stopped_at = {}

    async def watch(self, process, running):
        """Await the worker's ``run()``."""
        self._running.add(process)
        try:
            await running
        finally:
            self._running.remove(process)

    def maybe_stop(self, attempt):
        if self.timeout is not None and self._random.random() < STOP_SHARE:
            attempt.process.schedule(LONG_SECONDS, partial(self._stop_during, attempt))

    def _stop_during(self, attempt):
        if self._world.faults.active and attempt.outcome == "running":
            attempt.process.note("is asked to stop")
            self._workload.stop(attempt.process)

    def note_stop(self, process):
        if self.timeout is None or process in self._stopped_at or process not in self._running:
            return
        self._stopped_at[process] = self._world.now
        seconds = self.timeout + LATE_SECONDS + MARGIN_SECONDS
        self._world.schedule(seconds, "", partial(self._check_end, process))

    def _is_undisturbed(self, process):
        was_paused = process.paused_until >= self._stopped_at[process]
        return not (was_paused or process.is_hurried)

    def _check_end(self, process):
        if process in self._running and not process.has_ended and self._is_undisturbed(process):
            self._workload.require(False, f"{process.name} outlasts its shutdown_timeout")

    def changed(self, revision, values):
        model = self._workload.model
        for name, attempts in model.attempts.items():
            if values.get(f"{PREFIX}run/{name}", "") is not None or not attempts.all:
                continue
            last = attempts.all[-1]
            *before, new = model.states_since(name, last.run.token)
            if before and all(it.is_running for it in before) and self._was_interrupted(last):
                self._workload.count("runs handed over at shutdown_timeout")
                is_kept = new.given_up_since(before[-1]) is None
                self._workload.require(is_kept, f"{name}: a shutdown gives {last.run.id} up")

    def _was_interrupted(self, attempt):
        """A worker that cannot hand a run over before its lease ends has crashed."""
        process = attempt.process
        if process not in self._stopped_at or attempt.lease in self._world.ended_leases:
            return False
        deadline = self._stopped_at[process] + self.timeout + MARGIN_SECONDS
        limit = self._workload.options["time_limit"]
        is_overdue = limit and attempt.started + limit <= deadline + MARGIN_SECONDS
        was_running = (attempt.ended or self._world.now) > deadline
        was_running |= attempt.outcome == "interrupted"
        return was_running and not is_overdue and self._is_undisturbed(process)
