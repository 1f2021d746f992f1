"""Runs one schedule in this process: waits for each run, claims it, and records its result."""

from collections.abc import Awaitable, Callable
from functools import partial

from attrs import asdict, evolve
from msgspec.structs import replace

from uring.client.context import Context, process_name
from uring.client.errors import RETRY_SECONDS, InvalidValue, is_transient
from uring.client.jobs.batching import Operations
from uring.client.jobs.crash_isolation import Mark
from uring.client.jobs.execution import AttemptCounts, Execution
from uring.client.jobs.job import STUCK_MAX, Job
from uring.client.jobs.lifecycle import LOOK_SECONDS
from uring.client.jobs.results import Result
from uring.client.jobs.run import Run
from uring.client.jobs.schedules.claim import ScheduleClaim, is_unchanged, put_history, put_state
from uring.client.jobs.schedules.claim_order import Order, digest
from uring.client.jobs.schedules.session import ScheduleWorker
from uring.client.jobs.time_travel import now_ms
from uring.client.results import Item
from uring.core.recipes.jobs.due_times import Timetable
from uring.core.recipes.jobs.retry_and_crash_rules import GIVEN_UP, INTERRUPTED
from uring.core.recipes.jobs.schedules.keys import CRASHES, RUN, STATE
from uring.core.recipes.jobs.schedules.state import (
    Attempt,
    Crashes,
    Missed,
    Offer,
    PastAttempt,
    State,
    encode,
    run_id,
)
from uring.core.recipes.transactions import delete_op, put_op
from uring.errors import UringError
from uring.utils.runtime.base import Condition
from uring.utils.runtime.thread_pool import ReusedThreads

FEW_SCHEDULES = 200
"""A client with more schedules than this claims each run in advance.

Otherwise, jobs would start late: many runs are due at the same moment, and every process has to
read the claims of all other processes.
"""
EARLY_MS = 4000
"""How long before its due time a client with many schedules claims a run."""


class Runner:
    def __init__(
        self,
        context: Context,
        name: str,
        timetable: Timetable,
        missed: Missed,
        ttl: float,
        job: Job,
    ) -> None:
        self.name = name
        self._timetable = timetable
        self._missed = missed
        self._job = job
        self._context = context
        self._runtime = context.runtime
        self._crashes_key = CRASHES + name
        self._offer = Offer(digest(repr(timetable)), now_ms(self._context))
        self._order: Order | None = None
        self._is_awake = False
        self._result: Result | None = None
        self._changed = Condition(self._runtime)
        self._worker = ScheduleWorker.shared(context, ttl, job.options.silent_for)
        self._worker.add(self)

    # -- waiting for a due time ------------------------------------------------------------------

    def _wake(self) -> None:
        self._worker.offer(self, not (self._job.is_stopping or self._job.stuck))
        self._is_awake = True
        self._changed.notify()

    async def serve(self) -> None:
        """Claim and execute the schedule's runs until this worker is asked to stop."""
        worker = self._worker
        try:
            while not self._job.is_stopping:
                if worker.error is not None:
                    raise worker.error
                self._is_awake = False
                try:
                    wait = await self._step()
                except InvalidValue as error:  # the state is malformed, or its time zone is unknown
                    self._runtime.log.error(
                        "{name} cannot run: {error}", name=self.name, error=error
                    )
                    wait = LOOK_SECONDS
                except UringError as error:
                    if not is_transient(error):
                        raise
                    wait = RETRY_SECONDS
                await self._changed.until(lambda: self._is_awake, min(wait, LOOK_SECONDS))
        except GeneratorExit:  # a coroutine that is being closed cannot await the cleanup
            raise
        except BaseException:
            await worker.remove(self)
            raise
        await worker.remove(self)

    async def _step(self) -> float:
        """Act on the schedule's stored state, and return the seconds until the next check.

        No short wait is needed after a write.  The watch wakes this runner when it reports that
        write, or a competing write by another process.
        """
        worker = self._worker
        now = self._worker.clock.now_ms()
        order = self._order = self._find_order()
        if order is None:
            return LOOK_SECONDS
        item = worker.keys.get(STATE + self.name)
        state = None if item is None else State.decode(item.value)
        wait = LOOK_SECONDS
        own = self._timetable
        if order.newest == self._offer.digest and (state is None or state.timetable != own):
            wait = self._wait_for_turn(order.rank, now - self._offer.since)
            if not wait:
                state = state.with_timetable(own, now) if state else State(own, own.after(now))
                await self._store(item, state)
                return LOOK_SECONDS
        if state is None or RUN + self.name in worker.keys:
            return wait
        return min(wait, await self._run_if_due(item, state, order))

    def _find_order(self) -> Order | None:
        """Return this process's position in the claim order, or None if it should not run the job.

        A process whose job is stuck leaves the runs to other processes, if there are any.
        """
        if not self._job.stuck:
            return self._worker.order(self.name)
        if self._job.stuck < STUCK_MAX and self._worker.is_needed(self.name):
            return Order(0, 1, "", self._offer.since)
        return None

    async def _run_if_due(self, item: Item | None, state: State, order: Order) -> float:
        worker = self._worker
        now = self._worker.clock.now_ms()
        current = state.current
        noted = worker.keys.get(self._crashes_key)
        crashes = Crashes.of(state, None if noted is None else noted.value)
        # Rotate the order after each failure, so that another process gets the retry.
        rank = (order.rank - state.failures) % order.processes
        if current is not None and current.ended is None and not crashes.is_over:
            # The attempt has crashed.  Wait for our turn to record that, because a dead process
            # leaves many crashed schedules at once.
            if wait := self._wait_for_turn(rank, now):
                return wait
            if state.is_early and current.attempt == 1 and current.started > now:
                # The process claimed the run in advance and died before starting it, so undo the
                # claim instead of recording a crash.
                await self._store(item, state.take_back())
            else:
                await self._record_crash(item, state, current, crashes)
            return LOOK_SECONDS
        if (start := state.pending) is None:
            return LOOK_SECONDS
        if self._job.stalls.is_paused or not self._job.isolation.is_open(self._wake):
            return LOOK_SECONDS
        if not rank and now < start and noted is None and (lead := self._lead(state)):
            if now < start - lead:
                return (start - lead - now) / 1000
            await self._attempt(item, state.begin_early(process_name()), crashes)
            return LOOK_SECONDS
        if wait := self._wait_for_turn(rank, now - max(start, crashes.not_before)):
            return wait
        begun = state.begin(now, process_name(), self._missed, order.since)
        if begun.current is None:
            await self._store(item, begun)
        elif self._job.isolation.acquire(crashes.crashes, self._wake):
            try:
                await self._attempt(item, begun, crashes)
            finally:
                self._job.isolation.release(crashes.crashes)
        return LOOK_SECONDS

    def _lead(self, state: State) -> int:
        """Return how many milliseconds before its due time the next run should be claimed."""
        if self._worker.count <= FEW_SCHEDULES or state.current is not None or state.former:
            return 0
        # Claim at most half an interval early, or a frequent schedule would always be claimed.
        return max(0, min(EARLY_MS, (state.next - state.begun) // 2))

    def _wait_for_turn(self, rank: int, late_ms: int) -> float:
        return self._worker.ranking.wait(rank, late_ms / 1000, self._runtime.seconds())

    async def _record_crash(
        self, item: Item | None, state: State, crashed: Attempt, before: Crashes
    ) -> None:
        now = self._worker.clock.now_ms()
        crashed = evolve(crashed, error=INTERRUPTED)
        if self._job.options.rules.gives_up(state.counted_attempts, before.is_alone):
            crashed = evolve(crashed, ended=max(now, crashed.started), error=GIVEN_UP)
            state = state.end(crashed, is_retried=False)
        also = [*self._put_crashes(before.one_more(now)), *put_history(self.name, state, crashed)]
        if await self._store(item, state, also) and crashed.error == GIVEN_UP:
            self._runtime.log.error("a run of {name!r} is {error}", name=self.name, error=GIVEN_UP)

    async def _store(self, read: Item | None, state: State, also: Operations = ()) -> bool:
        """Store ``state`` if the stored state still matches ``read``, and return whether it did."""
        name = self.name
        changes = [*put_state(self.name, state), *also]
        return (
            await self._worker.writer.write(name, is_unchanged(name, read), changes)
        ).revision > 0

    def _put_crashes(self, crashes: Crashes) -> Operations:
        return [put_op(self._crashes_key, encode(crashes))]

    # -- one attempt -----------------------------------------------------------------------------

    async def _attempt(self, item: Item | None, state: State, before: Crashes) -> None:
        worker = self._worker
        lease = self._worker.lease
        attempt = state.current
        name = self.name
        assert lease is not None and attempt is not None
        due = state.timetable.as_datetime(attempt.due)
        crashes = Crashes(state.count, before.crashes)
        claim = ScheduleClaim(worker, name, state, lease, lambda: self._job.is_stopping)
        also = self._put_crashes(crashes) if self._crashes_key in worker.keys else ()
        if not await claim.acquire(item, also):
            return

        async def mark(is_alone: bool) -> None:
            await claim.write(self._put_crashes(replace(crashes, is_alone=is_alone)))

        identity = run_id(name, attempt.due)
        run = Run(
            self._context, lease, RUN + name, name, identity, due, attempt.attempt, claim.token
        )
        progress = AttemptCounts(
            state.counted_attempts,
            state.failures,
            crashes.crashes,
            state.snoozes,
            state.disconnects,
        )

        def on_result(result: Result) -> None:
            if execution.spans is not None:
                execution.spans.check_out(result.outcome, result.retry_in)
            self._result = result
            self._changed.notify()

        execution = Execution(self._job, run, lease, progress, on_result)
        execution.trace(state.timetable)
        if execution.spans is not None:
            execution.spans.set_time_limit(self._job.options.time_limit)
        try:
            if state.is_early and not await self._until_due(execution, attempt.due):
                # Undo the early claim.  If this request is lost, the next process undoes it.
                await claim.release(State.take_back, lambda _: (), needs_lease=True)
                return
            self._check(run)
            attempt = evolve(attempt, started=worker.clock.now_ms())
            record = partial(self._record, claim, attempt, crashes)
            await self._execute(execution, mark, record)
        except GeneratorExit:  # for example in a forked child, which must not touch the lease
            raise
        except BaseException:
            # Give up the lease to remove the run's key.  Otherwise, the client's other schedules
            # would keep renewing the lease, and the run would stay claimed.
            if lease is worker.lease:
                worker.lose_lease(f"{run.title} could not be recorded")
            raise
        if self._job.stuck:
            self._wake()

    async def _execute(
        self, execution: Execution, mark: Mark, record: Callable[[Result], Awaitable[None]]
    ) -> None:
        self._result = None
        execution.start(mark)
        try:
            await record(await self._until_result())
        except GeneratorExit:
            raise
        except BaseException:
            execution.run._lose("its process is stopping")
            try:
                with self._runtime.shielded():
                    await self._until_result()
            finally:
                execution.finish()
            raise
        execution.finish()

    async def _until_result(self) -> Result:
        while self._result is None:
            await self._changed.wait()
        return self._result

    async def _until_due(self, execution: Execution, due: int) -> bool:
        """Wait until a run that was claimed early is due, and return whether to start its job."""
        run = execution.run
        # Start the job's thread in advance, because starting many threads at the due time would
        # delay the jobs.
        if self._runtime.has_blocking_work:
            threads = ReusedThreads(self._runtime._run_in_thread)
            threads.prepare(EARLY_MS / 1000)
            execution.in_thread = threads.run
        while (left := due - self._worker.clock.now_ms()) > 0:
            # Give up if the worker is stopping, or if the clock was set back.
            if self._job.is_stopping or left > EARLY_MS:
                return False
            await self._changed.wait(left / 1000)
        self._check(run)
        run._check()
        item = self._worker.keys.get(STATE + self.name)
        changed = State.of(item) if item and item.revision > run.token else None
        return not (self._job.is_stopping or (changed and changed.paused) or run._loss)

    def _check_run(self) -> None:
        for run in self._job.running():
            self._check(run)

    def _check(self, run: Run) -> None:
        worker = self._worker
        item = self._worker.keys.get(run.key)
        if run._lease is not worker.lease:
            run._lose("its lease expired or was revoked")
        elif worker.revision >= run.token and (item is None or item.created != run.token):
            run._note_removal()
            run._lose("its key was removed")

    async def _record(
        self, claim: ScheduleClaim, attempt: Attempt, crashes: Crashes, result: Result
    ) -> None:
        """Store the attempt's result, and release the claim.

        A success or failure is stored even if the lease was lost, unless another attempt has
        started.
        """
        state = claim.state
        rules = self._job.options.rules
        ended = attempt.started + round(result.seconds * 1000)
        retry_at = None if result.retry_in is None else ended + result.retry_in
        no_crash = replace(crashes, not_before=retry_at or 0, is_over=True)

        def counted(current: State) -> State:
            return evolve(current, disconnects=result.disconnects)

        if result.is_interrupted:
            interrupted = evolve(attempt, error=result.error)
            past = PastAttempt(**asdict(interrupted), traceback=result.traceback)
            writes = [*put_history(self.name, state, past), *self._put_crashes(no_crash)]
            change = State.snooze_counted if result.is_counted else State.interrupt
            await claim.release(lambda it: change(counted(it)), lambda _: writes, needs_lease=True)
            return
        if result.resumes_later:
            change = State.postpone if result.is_blocked else State.snooze
            pause = no_crash if result.is_blocked else replace(no_crash, crashes=0)
            writes = [*self._put_crashes(pause)]
            await claim.release(lambda it: change(counted(it)), lambda _: writes, needs_lease=True)
            return
        attempt = evolve(attempt, ended=ended, error=result.error)
        is_noted = self._crashes_key in self._worker.keys or rules.is_last(state.counted_attempts)

        def also(item: Item) -> Operations:
            past = PastAttempt(
                **asdict(attempt), traceback=result.traceback, is_skipped=result.is_skipped
            )
            history = put_history(self.name, state, past)
            if result.exits:
                return [*history, *self._put_crashes(crashes.one_more(ended))]
            # Clear the crash record.  If the state has changed since the claim, another process may
            # have written one that the watch has not reported yet.
            if is_noted or item.revision != claim.token:
                return [*history, delete_op(self._crashes_key)]
            return history

        await claim.release(
            lambda it: counted(it).end(attempt, retry_at is not None, retry_at), also
        )
