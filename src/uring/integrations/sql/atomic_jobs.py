"""Runs atomic jobs, which commit their work in the same transaction as a row that records the run.

If the run is retried after that commit, inserting the row again fails, so the job is skipped.  An
attempt succeeds only if it or an earlier attempt has committed the job's work, or if the job's
timer was cancelled or replaced.  Otherwise, it raises an exception.
"""

import inspect
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from functools import partial
from typing import Any

from attrs import define, field

from uring.client import GiveUp, Snooze
from uring.client.internal import give_up_call_of
from uring.client.jobs.results import RolledBack
from uring.core.recipes.jobs.schedules.keys import STATE
from uring.core.recipes.jobs.timers import TimerKeys
from uring.integrations.sql.backend import Backend, Connection
from uring.integrations.sql.database_errors import (
    is_conflict,
    is_disconnect,
    is_outage,
    is_read_only,
)
from uring.integrations.sql.deadlines import is_closed
from uring.integrations.sql.divergence.detector import note_activity
from uring.integrations.sql.fence_table import (
    HOOKS,
    RUN,
    FenceTable,
    Run,
    atomic_while_held,
    confirm,
)
from uring.integrations.sql.outbox import Outbox
from uring.integrations.sql.outbox_table import timer_digest
from uring.integrations.sql.preparation import (
    begin_commit,
    mark_duplicate,
    mark_skipped,
    note_answer,
    note_disconnect,
    phase_of,
)
from uring.integrations.sql.table_access import pin_outbox
from uring.integrations.sql.timer_cancellation import RunningTimer, Superseded, running_timer
from uring.utils.backoff import backoff_delay

RETRY_SECONDS = 0.05
RETRY_SECONDS_MAX = 10.0
"""The initial and maximum retry delay after a rollback that was not the job's fault."""


class UnfinishedHooks(GiveUp):
    """An earlier attempt committed, but one of its ``on_commit`` hooks did not complete."""


@define
class AtomicJob:
    """One attempt of an atomic job.  ``is_local`` is True for a test run without a cluster."""

    backend: Backend
    connection: Connection
    run: Run
    is_local: bool
    _has_lost_connection: bool = field(default=False, init=False)
    _may_have_committed: bool = field(default=False, init=False)

    @property
    def _job_key(self) -> str:
        """The schedule's or timer's cluster key, which exists while the run can be retried."""
        run = self.run
        return STATE + run.name if run.timer is None else TimerKeys(run.name).timer + run.timer

    @property
    def _key(self) -> str:
        """The recorded key.  A call of ``on_give_up`` has one of its own."""
        call = give_up_call_of(self.run)
        return self._job_key if call is None else call.key

    @property
    def _id(self) -> str:
        """The recorded ID.  A job must not be skipped because its callback has committed."""
        call = give_up_call_of(self.run)
        return self.run.id if call is None else call.id

    @property
    def _fence_table(self) -> FenceTable:
        return FenceTable(self.backend, self.connection)

    def call_once(self, job: Callable[[], object]) -> Any:
        """Call ``job``, unless the run has committed or its timer was cancelled or replaced."""
        try:
            return self._call_once(job)
        except Superseded:
            skip_superseded(self.backend, self.run)
            return None
        except Exception as error:
            if self.is_local or phase_of(self.run) == "preparing" or not self._is_innocent(error):
                raise
            longest = backoff_delay(self.run.attempt, RETRY_SECONDS, RETRY_SECONDS_MAX)
            raise RolledBack(self.backend.context.runtime.uniform(longest / 2, longest)) from error
        finally:
            # Even after an error, the transaction may have committed.
            if self.run.timer is not None and not self.is_local and self._may_have_committed:
                note_activity(self.backend, [self.run.name])

    def _is_innocent(self, error: Exception) -> bool:
        """Return whether ``error`` is the database's fault rather than the job's.

        That is the case for a deadlock, a serialization failure, or an outage during the commit.
        It is also the case if the job's own connection was lost, unless that keeps happening.
        """
        if isinstance(error, GiveUp | Snooze):
            return False
        is_committing = phase_of(self.run) == "committing"
        if self._has_lost_connection or (is_committing and is_disconnect(error)):
            return note_disconnect(self.run)
        return is_conflict(error) or (is_committing and is_outage(error))

    @contextmanager
    def _noticing_lost_connection(self) -> Iterator[None]:
        """If the block raises, find out whether the connection is still usable.

        The error does not tell.  The job may have replaced it, or it may be another connection's.
        """
        driver = self.connection.driver()
        try:
            yield
        except Exception as error:
            if self.connection.vendor != "sqlite" and not isinstance(error, Superseded):
                with suppress(Exception):
                    self.connection.execute("SELECT 1")
                self._has_lost_connection = is_closed(driver) or is_read_only(error)
            raise

    def _call_once(self, job: Callable[[], object]) -> Any:
        backend = self.backend
        connection = self.connection
        run = self.run
        with ExitStack() as block:
            try:
                with_row = atomic_while_held(
                    backend, connection, run, self._record, partial(note_answer, run)
                )
                transaction = block.enter_context(with_row)
            except connection.IntegrityError as error:
                self._skip(error)
                return None
            with self._noticing_lost_connection(), self._unless_superseded():
                result = _call(job)
                begin_commit(run)
                connection.flush()
                self._record_hooks(transaction)
            if not self.is_local:
                confirm(backend, run)
            self._may_have_committed = True
            return result

    def _record(self) -> int | None:
        run = self.run
        transaction = self._fence_table.record_run(self._key, self._id, run.token)
        if give_up_call_of(run):
            # A run can be given up after its commit, for example if an on_commit hook fails.
            self._fence_table.check_uncommitted(self._job_key, run.id, run.token)
        return transaction

    @contextmanager
    def _unless_superseded(self) -> Iterator[None]:
        run = self.run
        connection = self.connection
        is_timer = run.timer is not None and give_up_call_of(run) is None
        if not is_timer or self.is_local or not pin_outbox(connection):
            yield
            return
        timer = RunningTimer(self.backend, connection, timer_digest(run.name, str(run.timer)))
        timer.check_before_job(run)
        with running_timer.set(timer):
            yield
        timer.check_before_commit()

    def _skip(self, error: Exception) -> None:
        """Handle an IntegrityError from inserting the run's row.

        Normally, the error means that an earlier attempt has committed, so this attempt is skipped.
        So is a call of ``on_give_up`` whose job has committed.

        Raise if the run has no row after all, or if the earlier attempt's hooks did not complete.
        """
        # The failed insert's transaction was rolled back, so this query gets a new snapshot, and
        # sees the earlier attempt's row at any isolation level.
        kind = self._fence_table.kind_of_run(self._key, self._id)
        if kind is None and self._is_callback_of_committed_run():
            text = "on_give_up is skipped for the timer %r of %r: its job has committed"
            self.backend.log.warning(text, self.run.timer, self.run.name)
            mark_skipped(self.run)
            return
        if kind is None:
            error.args = (
                f"cannot record the run in {self.connection.fence_table}; if the table was copied "
                f"without its sequence, {self.connection.sequence_advice}: {error}",
            )
            raise error
        if kind == HOOKS:
            raise UnfinishedHooks(
                "an earlier attempt has committed its transaction, but an on_commit hook has "
                "failed or was interrupted, and cannot be retried; see the log of that attempt"
            ) from None
        self.backend.log.warning("%s is skipped: its effect is already committed", self.run.title)
        mark_duplicate(self.run)
        # If this attempt is a retry, the previous one committed but crashed before reporting its
        # success.  Let the retry count as that success, and mark only a first attempt as skipped.
        if self.run.attempt == 1:
            mark_skipped(self.run)

    def _is_callback_of_committed_run(self) -> bool:
        run = self.run
        return bool(give_up_call_of(run) and self._fence_table.kind_of_run(self._job_key, run.id))

    def _record_hooks(self, transaction: int | None) -> None:
        """Check that the run's row still exists, and mark it if commit hooks are pending.

        The row's ``kind`` column is HOOKS until all hooks have returned, and then RUN.  A retry
        that finds HOOKS therefore knows that some hooks never completed.
        """
        fence_table = self._fence_table
        run = self.run
        # COMMIT must not appear to succeed after a rollback.  The job may have rolled back
        # explicitly, or caught an SQL error, after which PostgreSQL turns COMMIT into a silent
        # rollback.  Looking up the run's row detects both cases.
        if not fence_table.is_recorded(self._key, self._id, transaction):
            raise self.connection.TransactionError(
                "the job has rolled back its own transaction; to recover from a database "
                "error, use a savepoint"
            )
        if self.connection.has_required_hooks():
            mark = partial(fence_table.mark_run, self._key, self._id, run.token)
            mark(HOOKS)
            # This hook runs last, and is skipped if one of the job's hooks fails.
            self.connection.on_commit(partial(mark, RUN))


def skip_superseded(backend: Backend, run: Run) -> None:
    backend.log.info("%s is skipped: it was cancelled or replaced", run.title)
    mark_skipped(run)
    # Relay the cancellation or replacement before the worker releases the timer.  Otherwise the run
    # would be recorded as finished.
    Outbox(backend).after_commit({timer_digest(run.name, str(run.timer)): run.name})


def _call(job: Callable[[], object]) -> object:
    """Call ``job``, and turn an apparent success whose work would not be committed into an error.

    A job only appears to succeed if it calls ``sys.exit(0)``, or returns a coroutine or generator.
    """
    try:
        result = job()
    except SystemExit as error:
        if error.code:
            raise
        raise SystemExit("the job has exited, so its transaction is rolled back") from error
    # Registration rejects async functions and generators, but misses those wrapped by a decorator.
    if inspect.iscoroutine(result) or inspect.isgenerator(result):
        result.close()
        raise TypeError("a job must be an ordinary function, without `async def` or `yield`")
    return result
