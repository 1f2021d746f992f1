"""The application's view of a key that its process owns."""

import asyncio
import contextvars
from collections.abc import Coroutine
from contextlib import suppress
from typing import Any

from uring.client import LockLost
from uring.client.errors import InvalidType
from uring.client.routers.failures import log_failure
from uring.client.routers.live_key import LiveKey
from uring.client.routers.secret_keys import reveal
from uring.client.routers.uses import Use, UseKind
from uring.integrations.asgi.threads import Threads
from uring.utils.runtime.asyncio import AsyncioRuntime

_runtime = AsyncioRuntime()


class _Spawned(Use):
    kind: UseKind = "task"
    task: asyncio.Task[Any]

    def __init__(self, live: LiveKey) -> None:
        self._live = live
        self._threads = Threads()

    def start(self, coroutine: Coroutine[Any, Any, Any]) -> None:
        context = contextvars.copy_context()
        context.run(self._threads.adopt_context)
        self.task = asyncio.get_running_loop().create_task(coroutine, context=context)
        self.task.add_done_callback(self._finish)

    def is_in_thread(self) -> bool:
        return self._threads.is_awaited()

    def interrupt(self) -> None:
        self._threads.look()
        self.task.cancel()

    def cancel(self) -> None:
        """Do nothing, because a second cancellation would interrupt the task's cleanup."""

    def _finish(self, task: asyncio.Task[Any]) -> None:
        if not task.cancelled() and (error := task.exception()) is not None:
            text = "a task of the key {key!r:.100} has failed"
            log_failure(_runtime, text, error, self._live.key)
        if task.cancelling() or task.cancelled():
            _runtime.spawn(self._leave_after_threads())
        else:
            self._live.leave(self)

    async def _leave_after_threads(self) -> None:
        await self._threads.wait()
        self._live.leave(self)


class Owned:
    """One ownership of a key.

    A request finds it in ``scope["state"]["owned"]``, which is ``request.state.owned`` in FastAPI.
    The key's ``lifespan`` receives the same object.
    """

    __slots__ = ("__weakref__", "_live", "_loop")

    def __init__(self, live: LiveKey) -> None:
        self._live = live
        self._loop = asyncio.get_running_loop()

    def __repr__(self) -> str:
        return f"<Owned {self._live.key!r} token={self.token} is_held={self.is_held}>"

    @property
    def key(self) -> str:
        """The key.  Identify state only by it.

        It cannot name another folder if the pattern has ``{key:int}``, ``{key:uuid}`` or
        ``{key:slug}``, or a plain ``{key}`` with a ``FolderStorage``.  Check any other key before
        you use it as a file name.
        """
        return reveal(self._live.key)

    @property
    def state(self) -> Any:
        """The value that the key's ``lifespan`` has yielded, or None."""
        return self._live.state

    @property
    def token(self) -> int:
        """The fencing token, which is higher than those of the key's or vnode's earlier owners."""
        return self._live.token

    @property
    def vnode(self) -> int:
        """The number of the key's vnode.  Only the keys of a :class:`RingRouter` have one."""
        if self._live.vnode is None:
            raise AttributeError("only the keys of a RingRouter have a vnode")
        return self._live.vnode

    @property
    def is_held(self) -> bool:
        """Whether this process still owns the key, as far as it knows.  Any thread can read it."""
        return self._live.is_held

    @property
    def is_stopping(self) -> bool:
        """Whether this worker's stop has begun, as in :attr:`Router.is_stopping`.

        A task can check it between its steps, and return before the stop cancels it.  Any thread
        can read it.
        """
        return self._live.is_stopping

    def spawn[T](self, coroutine: Coroutine[Any, Any, T]) -> asyncio.Task[T]:
        """Run ``coroutine`` as a task, which keeps the key in this process until it finishes.

        The task is cancelled if the key is lost, or once a stop or a move has waited for
        ``shutdown_timeout``.  Its exception is logged.  Raises LockLost if this ownership has
        ended, or is about to.
        """
        if not asyncio.iscoroutine(coroutine):
            raise InvalidType(f"pass a coroutine, as in spawn(work()), and not {coroutine!r}")
        if _runtime.current_loop() is not self._loop:
            coroutine.close()
            raise RuntimeError("call spawn in the event loop, such as in an `async def` endpoint")
        use = _Spawned(self._live)
        if not self._live.add_task(use):
            coroutine.close()
            raise LockLost(f"this process no longer owns the key {self._live.key!r:.100}")
        use.start(coroutine)
        return use.task

    def release(self) -> None:
        """End the key as soon as its requests, sockets and tasks have, instead of after ``idle``.

        Later requests start it again.  But while a socket, a task or a long request keeps the key,
        they still get this ownership.  Any thread can call this, also twice or after the key's end.
        """
        if _runtime.current_loop() is self._loop:
            self._live.release()
        else:
            with suppress(RuntimeError):  # the loop is closed, so the key has ended
                self._loop.call_soon_threadsafe(self._live.release)


def owned_of(live: LiveKey) -> Owned:
    owned: Owned | None = live.handle
    if owned is None:
        owned = Owned(live)
        live.handle = owned
    return owned
