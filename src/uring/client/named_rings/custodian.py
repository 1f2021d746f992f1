"""Opens, closes and drops a worker's vnodes, as ``rules.py`` prescribes."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Awaitable, Callable, Iterable, Sequence
from functools import partial

from msgspec.structs import replace

from uring.client.named_rings import rules
from uring.client.named_rings.errors import StepFailed
from uring.client.named_rings.handoffs import Handoffs
from uring.client.named_rings.resources import Resources
from uring.client.named_rings.retries import Retries
from uring.client.named_rings.rules import Action
from uring.client.named_rings.session import Session
from uring.core.recipes.problems import FAILING_STEP
from uring.core.recipes.rings import Mark, RingState, compress, ring_command
from uring.errors import UringError

DROP_SECONDS = 8.0
"""How long a ``drop`` may hold up those of other vnodes."""


class Custodian:
    """Starts the tasks that bring a worker in line with the ring's state.

    The watched state only shows that a vnode needs attention.  Before a task opens or drops the
    vnode, it claims the vnode, reads the state again, and decides again.
    """

    def __init__(self, resources: Resources) -> None:
        self.missing: dict[int, int] = {}
        """The generation of each vnode that this worker owns, but has no data for."""
        self.waiting: set[int] = set()
        """The vnodes that need an action which cannot start yet."""
        self._resources = resources
        self._retries = Retries(resources.runtime, resources.problems(FAILING_STEP))
        self._missing_data = resources.problems("has missing data")
        self._rivals = resources.problems("keeps a rival copy")
        self._handoffs = Handoffs(resources)
        self._chores: set[str] = set()
        self._opening = 0
        """The number of tasks that are opening vnodes."""

    @property
    def is_idle(self) -> bool:
        resources = self._resources
        return not (resources.touched or resources.claimed or self.waiting)

    def has_opened(self) -> bool:
        """Return whether the worker has tried to open all vnodes that it can serve."""
        resources = self._resources
        return resources.session is None or not (resources.touched or self._opening)

    def observe(self, session: Session, state: RingState) -> None:
        """Take note of a new state, and stop serving the vnodes that it takes away."""
        resources = self._resources
        before = session.state
        session.state = state
        resources.directory.remember(state)
        changed = state.changed_since(before)
        for number in changed:
            if not state.is_owner(resources.name, number, before.vnodes[number].generation):
                resources.gates.revoke(number)
        resources.touch(changed)

    def review(self, session: Session) -> float:
        """Start all tasks that are due.  Return the time of the next retry."""
        resources = self._resources
        now = resources.runtime.seconds()
        numbers = sorted(resources.touched | self.waiting)
        resources.touched.clear()
        self.waiting.clear()
        due = defaultdict(list)
        for number in numbers:
            if number not in resources.claimed and (action := self._review_vnode(session, number)):
                due[action].append(number)
        for action, group in due.items():
            self._opening += action is not Action.DROP
            resources.start(group, partial(self._act, session, action, group))
        self._handoffs.start(session)
        self._start_chores(session)
        resources.changed.notify()
        return min(self._retries.next_retry(now), self._handoffs.next_retry(now))

    def withdraw_problems(self) -> None:
        self._retries.clear()
        self._handoffs.clear()
        for number in range(len(self._resources.directory.marks)):
            self._missing_data.resolve(number)
            self._rivals.resolve(number)

    # -- decisions ---------------------------------------------------------------------------------

    def _decide(self, session: Session, number: int) -> Action:
        state = session.state
        vnode = state.vnodes[number]
        mark = self._resources.directory.marks[number]
        if vnode.owner == session.slot:
            return rules.as_owner(vnode, mark, state.record.hold, state.is_waiting)
        parties = self._resources.received.get(number)
        may_be_committed = parties is not None and parties.are_alive(state)
        return rules.as_other(vnode, mark, state.record.hold, may_be_committed)

    def _review_vnode(self, session: Session, number: int) -> Action | None:
        """Return the action that can start now for an unclaimed vnode, if there is one."""
        resources = self._resources
        vnode = session.state.vnodes[number]
        action = self._decide(session, number)
        self._report_data(session, number, action)
        self._handoffs.consider(number, action is Action.SERVE and vnode.target != session.slot)
        is_served = action is Action.SERVE and resources.gates.is_open(number)
        if is_served or action in (Action.NOTHING, Action.MISSING):
            self._retries.forget(number)
            return None
        if self._can_start(number, action) and self._retries.is_due(number):
            return action
        self.waiting.add(number)
        return None

    def _can_start(self, number: int, action: Action) -> bool:
        resources = self._resources
        if action is Action.WAIT or number in resources.storage.busy:
            return False
        return action is Action.SERVE or resources.gates.is_idle(number)

    def _report_data(self, session: Session, number: int, action: Action) -> None:
        resources = self._resources
        vnode = session.state.vnodes[number]
        if action is Action.MISSING:
            self.missing[number] = vnode.generation
            command = ring_command("recover", resources.ring, "--force")
            self._missing_data.report(
                number,
                f"it owns vnode {number}, but its directory is older than that vnode's last move; "
                f"start it with its current disk, or accept a loss with: {command}",
            )
        elif self.missing.pop(number, None) is not None:
            self._missing_data.resolve(number)
        is_kept = action is Action.NOTHING and vnode.phase != "suspended"
        if is_kept and resources.directory.marks[number].is_copy:
            self._rivals.report(
                number,
                f"another worker owns vnode {number}; save what you need, let this worker leave, "
                "and delete its data and its directory",
            )
        else:
            self._rivals.resolve(number)

    # -- tasks for vnodes --------------------------------------------------------------------------

    async def _act(self, session: Session, action: Action, numbers: Sequence[int]) -> None:
        steps = {Action.SERVE: self._serve, Action.BEGIN: self._begin, Action.DROP: self._drop}
        try:
            state = await session.read()
            confirmed = [
                number
                for number in numbers
                if self._decide(session, number) is action and self._can_start(number, action)
            ]
            if confirmed:
                await steps[action](session, state, confirmed)
        except (StepFailed, UringError) as error:
            for number in numbers:
                self._retries.fail(number, f"vnode {number}: {error}")
        finally:
            self._opening -= action is not Action.DROP

    async def _serve(self, session: Session, state: RingState, numbers: Sequence[int]) -> None:
        resources = self._resources
        await resources.directory.mark(_held(state, numbers))
        session.check()
        for number in numbers:
            if session.state.is_owner(resources.name, number, state.vnodes[number].generation):
                resources.gates.open(number, session.lease)

    async def _begin(self, session: Session, state: RingState, numbers: Sequence[int]) -> None:
        resources = self._resources
        marks = resources.directory.marks
        stale = [
            each for each in numbers if rules.must_drop_to_begin(state.vnodes[each], marks[each])
        ]
        failed = set(stale) - set(await self._drop(session, state, stale))
        empty = [number for number in numbers if number not in failed]
        await resources.directory.mark(_held(state, empty))
        vnodes = [(number, state.vnodes[number].generation) for number in empty]
        await resources.calls.step(
            "BeginVnodes", worker=resources.name, lease=session.lease.id, vnodes=vnodes
        )
        await session.read()

    async def _drop(self, session: Session, state: RingState, numbers: Sequence[int]) -> list[int]:
        """Delete the data of some vnodes, and return those for which that has succeeded."""
        directory = self._resources.directory
        # The marks keep their generation and counterpart, which a recovery may need as evidence.
        await directory.mark({it: replace(directory.marks[it], kind="dropping") for it in numbers})
        dropped = [number for number in numbers if await self._drop_data(session, number)]
        await directory.mark({it: replace(directory.marks[it], kind="dropped") for it in dropped})
        return dropped

    async def _drop_data(self, session: Session, number: int) -> bool:
        resources = self._resources
        session.check()
        seconds = self._retries.patience(number, DROP_SECONDS)
        dropping = resources.storage.drop(number, resources.changed.notify)
        await resources.changed.until(lambda: dropping.is_done or not session.is_active, seconds)
        if dropping.is_done and dropping.error is None:
            return True
        session.check()
        reason = dropping.error or f"drop has not returned in {seconds:g} s"
        self._retries.fail(number, f"vnode {number}: {reason}", is_certain=True)
        return False

    # -- tasks for the whole worker ----------------------------------------------------------------

    def _start_chores(self, session: Session) -> None:
        resources = self._resources
        state = session.state
        if not resources.directory.is_synced and not resources.claimed:
            self._start_chore("its directory", resources.directory.sync)
        if state.suspended and resources.name not in state.reported:
            suspended = [it for it, vnode in enumerate(state.vnodes) if vnode.phase == "suspended"]
            # Wait for the tasks that could still change these marks.
            if resources.claimed.isdisjoint(suspended):
                report = partial(self._report_marks, session, state.record.epoch)
                self._start_chore("its report", report)
        else:
            self._retries.forget("its report")
        process = state.processes[resources.name]
        missing = tuple(sorted(self.missing.items()))
        # Announce only the end of all moves, because each announcement wakes all workers.
        settled = state.newest_token if self.is_idle and not state.pending else process.settled
        if (missing, settled) != (process.missing, process.settled):
            self._start_chore("its progress", partial(self._announce, session, missing, settled))
        else:
            self._retries.forget("its progress")

    def _start_chore(self, title: str, work: Callable[[], Awaitable[None]]) -> None:
        async def run() -> None:
            try:
                await work()
                self._retries.forget(title)
            except (StepFailed, UringError) as error:
                self._retries.fail(title, f"{title} cannot be stored: {error}")
            finally:
                self._chores.discard(title)

        if title not in self._chores and self._retries.is_due(title):
            self._chores.add(title)
            self._resources.start((), run)

    async def _report_marks(self, session: Session, epoch: int) -> None:
        resources = self._resources
        marks = compress(resources.directory.marks)
        await resources.directory.sync()
        await resources.calls.step(
            "ReportMarks", worker=resources.name, lease=session.lease.id, epoch=epoch, marks=marks
        )
        await session.read()

    async def _announce(
        self, session: Session, missing: Sequence[tuple[int, int]], settled: int
    ) -> None:
        await self._resources.calls.step(
            "AnnounceProgress",
            worker=self._resources.name,
            lease=session.lease.id,
            missing=missing,
            settled=settled,
        )
        await session.read()


def _held(state: RingState, numbers: Iterable[int]) -> dict[int, Mark]:
    return {number: Mark("held", state.vnodes[number].generation) for number in numbers}
