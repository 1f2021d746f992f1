"""A worker of a named ring."""

from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import (
    AbstractAsyncContextManager,
    AbstractContextManager,
    asynccontextmanager,
    contextmanager,
    suppress,
)
from datetime import timedelta
from functools import partial
from typing import Any, Self

from attrs import define, field

from uring.client.context import Context
from uring.client.context_managers import InLoop, end_block
from uring.client.errors import InvalidType, InvalidValue
from uring.client.leases.renewal import RELEASE_SECONDS
from uring.client.named_rings.backup_hook import RunningBackup, backup_hook_of
from uring.client.named_rings.errors import JoinRefused
from uring.client.named_rings.follower import RingFollower
from uring.client.named_rings.handoff_receiver import TransferService
from uring.client.named_rings.membership import Membership
from uring.client.named_rings.options import JoinOptions
from uring.client.named_rings.resources import Resources, Session
from uring.client.named_rings.router_hooks import RouterHooks
from uring.client.named_rings.serving import Admission, AsyncBlock, BlockingBlock
from uring.client.named_rings.storage import Binding, VnodeStorage, explaining_denial
from uring.client.workers.errors import StepFailed
from uring.client.workers.handshake import FORWARDING, TRANSFER
from uring.client.workers.joining import join_once
from uring.client.workers.port import Port
from uring.core.recipes.argument_checks import (
    check_number,
    check_seconds,
    check_text,
    check_timeout,
)
from uring.core.recipes.partitions import partition_number
from uring.errors import Unavailable, UringError
from uring.utils.runtime.base import Task

BLOCKS_SECONDS = 1.0
"""How long an exiting worker waits for its open blocks, and again for running storage calls."""
LAST_ROUND_SECONDS = 3.0
"""How long an exiting worker may spend on a last backup.  Whatever that takes is deducted from the
time for revoking the lease."""
BUCKET_SECONDS = 5.0
"""Extra time for an exiting worker's last backup, if that goes to a bucket.  Backups to a bucket
are less frequent, so each has more changes to upload."""


def vnode_of(key: str | None, vnode: int | None, size: int) -> int:
    """Return the number of the vnode that a caller has given by either a key or a number."""
    if vnode is None:
        if type(key) is str:
            return partition_number(key, size)
        if key is not None:
            return partition_number(check_text("key", key), size)
    elif key is None:
        return check_number("vnode", vnode, 0, size - 1)
    raise InvalidType("pass either a key or vnode=")


@define(eq=False)
class RingWorker:
    """A worker that stores the data of some vnodes, returned by :meth:`Ring.join`.

    The worker is in the ring while its ``async with`` block runs.  After the block, it keeps its
    vnodes for its restart, unless you have called :meth:`leave`.

    If the ring refuses the worker for good, for example because a copy of its directory has
    replaced it, the worker exits.  :meth:`serving` then raises Unavailable, ``client.health()``
    fails, and the end of the block raises Conflict.  The same happens if the root of its
    ``FolderStorage`` is replaced, moved or deleted.
    """

    _context: Context
    _ring: str
    _options: JoinOptions
    _storage: VnodeStorage
    _on_joined: Callable[[RingFollower, int], None] = lambda follower, size: None
    _router_hooks: RouterHooks | None = None
    _resources: Resources = field(init=False)
    _port: Port | None = field(default=None, init=False)
    _membership: Membership | None = field(default=None, init=False)
    _admission: Admission | None = field(default=None, init=False)
    _backup: RunningBackup | None = field(default=None, init=False)
    _running: Task[None] | None = field(default=None, init=False)
    _watching: Task[None] | None = field(default=None, init=False)
    _reporting: Task[None] | None = field(default=None, init=False)
    _exiting: Task[None] | None = field(default=None, init=False)
    _error: BaseException | None = field(default=None, init=False)
    _in_loop: InLoop = field(init=False)

    @property
    def name(self) -> str:
        """The worker's name."""
        return self._options.name

    @property
    def vnodes(self) -> frozenset[int]:
        """The vnodes that this worker serves now."""
        return frozenset() if self._admission is None else self._admission.gates.served()

    @property
    def has_left(self) -> bool:
        """Whether the worker has left the ring, by :meth:`leave` or ``uring ring remove``."""
        return self._membership is not None and self._membership.has_left

    def serving(
        self,
        key: str | None = None,
        *,
        vnode: int | None = None,
        timeout: float | timedelta | None = None,
    ) -> AbstractAsyncContextManager[int]:
        """Return a context manager that keeps a vnode on this worker, and yields its number.

        Name the vnode by a ``key``, or by its number.  Access its data only inside the block, and
        acknowledge a request only after the block.  Many blocks of one vnode can run at a time.

        Entering waits while this worker joins or the vnode moves, for at most ``timeout`` seconds
        (by default, the client's timeout).  It raises :class:`NotOwner` if another worker owns the
        vnode, and Unavailable if nobody can serve it.  The end of the block raises LockLost if this
        worker has lost the vnode meanwhile.  The block's writes then may or may not persist.
        """
        admission = self._admission
        seconds = None if timeout is None else check_seconds("timeout", timeout)
        if admission is None:
            self._check_entered()
            return self._serving_later(key, vnode, seconds)
        return AsyncBlock(admission, vnode_of(key, vnode, admission.size), seconds)

    def _serving_here(
        self, key: str | None, *, vnode: int | None, timeout: float | timedelta | None
    ) -> AbstractContextManager[int]:
        admission = self._admission
        seconds = None if timeout is None else check_seconds("timeout", timeout)
        if admission is None:
            self._check_entered()
            return self._serving_here_later(key, vnode, seconds)
        return BlockingBlock(admission, vnode_of(key, vnode, admission.size), seconds)

    @asynccontextmanager
    async def _serving_later(
        self, key: str | None, vnode: int | None, timeout: float | None
    ) -> AsyncIterator[int]:
        left = await self._wait_for_join(timeout)
        async with self.serving(key, vnode=vnode, timeout=left) as number:
            yield number

    @contextmanager
    def _serving_here_later(
        self, key: str | None, vnode: int | None, timeout: float | None
    ) -> Iterator[int]:
        from uring.utils.runtime.threaded import run

        left = run(self._wait_for_join(timeout))
        with self._serving_here(key, vnode=vnode, timeout=left) as number:
            yield number

    def _check_entered(self) -> None:
        if self._port is None:
            raise RuntimeError("this worker has not joined; use it in a `with` block")

    async def _wait_for_join(self, timeout: float | None) -> float:
        """Wait until this worker has joined, and return the seconds left of ``timeout``."""
        clock = self._context.runtime.seconds
        seconds = self._context.timeout if timeout is None else timeout
        deadline = clock() + seconds
        await self._resources.changes.until(lambda: self._admission or self._exiting, seconds)
        if self._admission is None:
            raise Unavailable(f"the worker {self.name!r} has not joined")
        return max(0.0, deadline - clock())

    async def leave(self, timeout: float | timedelta | None = None) -> bool:
        """Hand all vnodes over to other workers, and leave the ring.

        Returns True once that is done.  After ``timeout`` seconds, returns False, and the handoffs
        continue.  Afterwards, :meth:`serving` still raises NotOwner with the current owner.  Raises
        Conflict, and changes nothing, if no other worker is running.

        If the other workers stop meanwhile, the call keeps waiting.  A restart of this worker
        cancels it.
        """
        seconds = check_timeout("timeout", timeout)
        membership = self._membership
        if self.has_left:
            return True
        self._raise_refusal()
        if self._admission is None or self._admission.is_closed or membership is None:
            raise RuntimeError("only a running worker can leave; call this inside its `with` block")
        return await self._leave(membership, self._admission, seconds)

    async def _leave(
        self, membership: Membership, admission: Admission, timeout: float | None
    ) -> bool:
        await membership.begin_leaving()
        changed = self._resources.changes
        await changed.until(lambda: membership.has_left or admission.is_closed, timeout)
        return membership.has_left

    # -- joining -----------------------------------------------------------------------------------

    async def __aenter__(self) -> Self:
        if self._port is not None:
            raise RuntimeError("this worker has already been used; call ring.join() again")
        runtime = self._context.runtime
        self._in_loop = runtime.threadsafe()
        resources = Resources(
            self._context, self._ring, self._options, self._storage, self._router_hooks
        )
        self._resources = resources
        self._port = Port(runtime, resources.network, self._options.port, resources.subject, "ring")
        transfers = TransferService(self._ring, self.name, resources, self._get_session)
        self._port.services[TRANSFER] = transfers.handler_for
        if self._router_hooks is not None:
            self._port.services[FORWARDING] = self._router_hooks.handler_for
        try:
            await join_once(self._context, self._join(self._port))
        except GeneratorExit:
            raise
        except BaseException:
            await self._shut_down()
            raise
        return self

    def _get_session(self) -> Session | None:
        return None if self._membership is None else self._membership.session

    async def _join(self, port: Port) -> None:
        resources = self._resources
        with explaining_denial(self._options.directory):
            await resources.stored_state.open(self._options.stop_seconds)
        self._warn_if_created_at_startup()
        await self._bind_storage()
        address = await port.open()
        if self._router_hooks is not None:
            self._router_hooks.note_opened()
        await self._check_hold()
        await self._check_size()
        membership = Membership(resources, address)
        self._membership = membership
        resources.follower.observers.append(membership.observe)
        self._context.state.resources[self] = None
        await membership.start()
        await self._record_join()
        self._start_backup(membership)
        self._admission = Admission(resources, membership)
        self._on_joined(resources.follower, self._admission.size)
        if self._router_hooks is not None:
            self._router_hooks.note_joined(resources, membership, self._admission)
        self._running = resources.runtime.start(membership.run(), self._check_running)
        await resources.changes.until(membership.has_opened, self._context.timeout)

    async def _bind_storage(self) -> None:
        stored_state = self._resources.stored_state
        has_copies = stored_state.holds and any(
            copy_state.has_data for copy_state in stored_state.copy_states
        )
        storage = self._resources.storage
        instance = stored_state.instance if stored_state.is_paired else ""
        path = self._options.directory
        binding = Binding(self._ring, self.name, path, has_copies, storage.link, instance)
        storage.link.open()
        await storage.bind(binding)
        if storage.link.root is not None or self._options.directory is not None:
            from uring.client.named_rings.storage_watch import StorageWatch  # needs a POSIX system

            has_backup = backup_hook_of(self._storage) is not None
            watch = StorageWatch(self._resources, has_backup, self._halt)
            if watch.is_needed:
                self._watching = self._resources.runtime.start(watch.run())

    async def _check_hold(self) -> None:
        resources = self._resources
        has_backup = backup_hook_of(self._storage) is not None
        can_find_data = resources.storage.can_find_data
        if self._options.directory is not None and can_find_data and not has_backup:
            return
        memory = resources.stored_state.memory
        hold = (await resources.follower.read()).record.hold if memory is None else memory.hold
        if hold and self._options.directory is None:
            raise InvalidValue(
                f"the ring {self._ring!r} holds the data of exited workers, so it needs a "
                "directory; directory=None is for a ring that was created with hold=False"
            )
        if hold and not can_find_data:
            raise InvalidType(
                f"{type(self._storage).__name__}.has_data is missing, so this worker could delete "
                "data that it does not know.  Add has_data(vnode), which returns whether the "
                "storage has any data of that vnode.  Only a ring that was created with --no-hold "
                "does without it"
            )
        if has_backup and not hold:
            raise InvalidValue(
                f"the ring {self._ring!r} was created with hold=False, so it gives up the data of "
                "exited workers, and cannot have a backup; remove backup=, or use a ring with hold"
            )

    async def _check_size(self) -> None:
        resources = self._resources
        storage = resources.storage
        if storage.link.root is not None:
            memory = resources.stored_state.memory
            size = len((await resources.follower.read()).vnodes) if memory is None else memory.size
            await storage.in_thread(partial(storage.link.check_size, size))

    async def _record_join(self) -> None:
        storage = self._resources.storage
        stored_state = self._resources.stored_state
        if self._holds_files():
            record = partial(
                storage.link.record_join, len(stored_state.copy_states), stored_state.instance
            )
            stored_state.set_paired(await storage.in_thread(record))
            with suppress(StepFailed):  # the next copy state's write includes it
                await stored_state.sync()
            storage.link.open_root = await storage.in_thread(storage.link.hold_root)

    def _holds_files(self) -> bool:
        """Return whether the worker has a ``FolderStorage``, and its ring has ``hold``."""
        resources = self._resources
        return resources.stored_state.holds and resources.storage.link.root is not None

    def _warn_if_created_at_startup(self) -> None:
        # An installer or a test may create the ring before a first join, but not before a restart.
        resources = self._resources
        if resources.stored_state.holds and self._ring in self._context.state.created_rings:
            text = (
                "{subject} calls create() when it starts.  If the cluster is ever lost, a new "
                "worker would create the ring again, and serve empty vnodes.  Remove that call, "
                "and create the ring only once, with `uring ring size`"
            )
            resources.runtime.log.warn(text, subject=resources.subject)

    def _start_backup(self, membership: Membership) -> None:
        if (hook := backup_hook_of(self._storage)) is not None:
            self._backup = hook.start(self._resources, membership)
        elif self._holds_files():
            from uring.client.named_rings.storage_watch import report_missing_backup

            self._reporting = report_missing_backup(self._resources, membership)

    def _check_running(self) -> None:
        running = self._running
        if running is not None and running.error is not None and not running.is_cancelled:
            resources = self._resources
            self._error = running.error
            if isinstance(running.error, JoinRefused):
                text = "{subject} has stopped for good: {error}"
                resources.runtime.log.error(text, subject=resources.subject, error=running.error)
            else:
                resources.runtime.log_error("a ring's worker has failed", running.error)
            self._context.state.failures[f"the ring {self._ring!r}"] = repr(running.error)
            resources.runtime.spawn(self._shut_down())

    def _halt(self, reason: str) -> None:
        """Stop serving for good, but keep the worker alive, so that it goes on reporting why."""
        admission = self._admission
        if admission and self._running and self._membership and not admission.is_closed:
            self._error = JoinRefused(reason)
            admission.close(self._error)
            self._running.cancel()
            self._membership.end_session("")
            self._membership.withdraw_problems()
            if self._backup is not None:
                self._resources.runtime.spawn(self._backup.close())

    # -- exiting -----------------------------------------------------------------------------------

    async def __aexit__(self, kind: Any, *raised: object) -> None:
        await end_block(self._context.runtime, self._in_loop, self._exit_block, kind, raised)
        if kind is None:
            self._raise_refusal()

    def _raise_refusal(self) -> None:
        if isinstance(self._error, JoinRefused):
            raise self._error

    async def _exit_block(self) -> None:
        membership = self._membership
        admission = self._admission
        try:
            is_running = admission is not None and not admission.is_closed
            if membership and admission and is_running and self._options.directory is None:
                with suppress(UringError, TimeoutError):
                    leaving = self._leave(membership, admission, None)
                    await self._context.runtime.timeout(self._options.ttl, leaving)
        finally:
            await self._shut_down()

    async def _dispose(self) -> None:
        await self._shut_down()

    async def _shut_down(self) -> None:
        if self._exiting is None:
            self._exiting = self._context.runtime.start(self._exit())
            self._resources.changes.notify()
        await self._exiting.finish()

    async def _exit(self) -> None:
        resources = self._resources
        if self._admission is not None:
            self._admission.close(self._error)
        for task in filter(None, (self._running, self._watching, self._reporting)):
            task.cancel()
        if self._port is not None:
            self._port.close()
        if self._membership is not None:
            await self._end_membership(self._membership)
        # Keep the directory locked while anything could still change the data or the copy states.
        unlocking = resources.runtime.start(self._unlock())
        await unlocking.wait(BLOCKS_SECONDS)

    async def _end_membership(self, membership: Membership) -> None:
        resources = self._resources
        for vnode in resources.gates.served():
            resources.gates.drain(vnode)
        await resources.changes.until(lambda: resources.gates.are_idle, BLOCKS_SECONDS)
        deadline = resources.runtime.seconds() + RELEASE_SECONDS
        if self._backup is not None:
            extra = BUCKET_SECONDS if self._backup.bucket else 0
            deadline += extra
            await self._backup.finish(LAST_ROUND_SECONDS + extra)
        session = membership.session
        membership.end_session("")
        resources.follower.observers.remove(membership.observe)
        if session is not None:
            left = max(0.0, deadline - resources.runtime.seconds())
            with suppress(UringError, TimeoutError):
                await resources.runtime.timeout(left, self._revoke(session))
        membership.withdraw_problems()

    async def _revoke(self, session: Session) -> None:
        await session.lease.end()
        if self._options.directory is None:
            await self._resources.calls.abandon(self.name)

    async def _unlock(self) -> None:
        resources = self._resources
        if self._backup is not None:
            await self._backup.close()
        if self._running is not None:
            await self._running.wait()
        await resources.changes.until(
            lambda: (
                resources.gates.are_idle
                and not (resources.vnode_tasks.has_tasks or resources.storage.busy)
            )
        )
        if self._membership is not None:
            self._membership.withdraw_problems()
        if (source := resources.storage.link.source) is not None:
            await resources.storage.in_thread(source.close)
        if (root := resources.storage.link.open_root) is not None:
            # A deployment may stop the worker before the watch's next check.
            await resources.storage.in_thread(root.mark)
        resources.storage.link.close()
        resources.stored_state.close()
