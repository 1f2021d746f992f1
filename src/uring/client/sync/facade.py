"""The base class of the blocking API, which forwards calls to the asynchronous implementation."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from inspect import CORO_CREATED, getcoroutinestate
from typing import Any, ClassVar, TypeAlias
from weakref import WeakValueDictionary

from uring.utils.runtime import sigterm
from uring.utils.runtime.selector_loop import SelectorLoop
from uring.utils.runtime.threaded import process_loop, run, start

JobResult: TypeAlias = object
"""The return type of a blocking job, whose result is ignored.

No type means "anything but a coroutine", so an ``async def`` job is rejected only when it starts.
"""
_ACQUIRING = frozenset({"acquire", "__aenter__"})
_RELEASING = frozenset({"release", "resign", "__aexit__"})
_ENDING = _RELEASING | {"close"}
_BINDING = _ACQUIRING | {"run", "start", "read", "__aiter__", "__anext__"}
"""After one of these calls, an object belongs to its process."""
_INHERITED: dict[str, Any] = {
    "wait_lost": True,
    **dict.fromkeys(("release", "resign", "stop", "close", "__aexit__")),
}
"""The results of methods in a forked child, which must not release what its parent holds."""


class Facade:
    """A blocking wrapper around an asynchronous object, which is stored in ``_core``."""

    _classes: ClassVar[dict[str, type[Facade]]] = {}
    """The blocking class for the qualified name of each class of the core."""
    _instances: ClassVar[WeakValueDictionary[int, Facade]] = WeakValueDictionary()
    _can_fork: ClassVar[bool] = False
    """Whether a forked child can use an object that its parent has used."""
    _core: Any
    _loop: SelectorLoop | None = None

    def __init_subclass__(cls, core: str = "") -> None:
        super().__init_subclass__()  # Generic needs this to accept TimerRun[T]
        if core:
            Facade._classes[core] = cls

    def __repr__(self) -> str:
        name = getattr(self._core, "title", None) or getattr(self._core, "name", "")
        return f"<uring.client.sync.{type(self).__name__}{name and ': '}{name}>"

    def __getstate__(self) -> dict[str, Any]:
        if self._loop is not None:
            raise TypeError(f"{self!r} is in use, so it cannot be copied; pass the client instead")
        return vars(self)

    def __setstate__(self, state: dict[str, Any]) -> None:
        vars(self).update(state)
        Facade._instances.setdefault(id(self._core), self)

    def _is_inherited(self, name: str) -> bool:
        """Return whether a forked child calls the method ``name``; raise if that is not allowed."""
        if self._loop is None:
            if name in _BINDING and not self._can_fork:
                self._loop = process_loop()
            return False
        if self._loop is process_loop():
            return False
        if name not in _INHERITED:
            raise RuntimeError(
                f"{self!r} belongs to the parent process; get a new one from the client"
            )
        return True

    def _load(self) -> None:
        """Wait for the data that the core needs for a read, as at the first one in a process."""
        loop = process_loop()
        loading = None if loop.is_caller() else loop.call(self._core._loading)
        if loading is not None:
            run(loading)

    def _get(self, read: Callable[[], Any]) -> Any:
        """Read an attribute of the core."""
        return process_loop().call(lambda: present(read()))

    def _get_held(self, read: Callable[[], Any], in_child: Any) -> Any:
        """Read an attribute that tells what this process holds; a forked child holds nothing."""
        return self._get(read) if self._loop in (None, process_loop()) else in_child

    def _call(self, method: Callable[..., Any], /, *args: Any, **options: Any) -> Any:
        """Call a method that does not wait."""
        if self._is_inherited(method.__name__):
            return _INHERITED[method.__name__]
        return process_loop().call(lambda: present(method(*args, **options)))

    def _wait(self, method: Callable[..., Any], /, *args: Any, **options: Any) -> Any:
        """Call a coroutine method, and wait for its result.

        An exception of a signal handler must not leave a lock taken, whose lease would be renewed
        for ever.
        """
        name = method.__name__
        work = None
        has_succeeded = False
        undo = self._undo if name in _ACQUIRING and not self._can_fork else None
        try:
            if self._is_inherited(name):
                return _INHERITED[name]
            if name in _ACQUIRING and hasattr(self._core, "_check_caller"):
                self._core._check_caller(is_block=name == "__aenter__", is_blocking=True)
            if name == "__aexit__" and args[:1] == (GeneratorExit,):
                args = (BaseException, *args[1:])  # unlike a coroutine, a generator can still wait
            if name in _ENDING and process_loop().is_caller():
                # A finalizer has interrupted the client, so it cannot wait for the result.
                return process_loop().call_from_thread(lambda: start(method(*args, **options)))
            work = method(*args, **options)
            result = run(work, undo, protected=name in _ACQUIRING or name in _RELEASING)
            has_succeeded = True
            return present(result)
        except StopAsyncIteration:
            raise StopIteration from None
        except BaseException:
            if undo is not None and has_succeeded:
                run(undo(), protected=True)
            elif name in _RELEASING and not _has_begun(work) and not self._is_inherited(name):
                run(work or method(*args, **options), protected=True)
            elif name in _ACQUIRING and hasattr(self._core, "_end_block") and not self._core.token:
                self._core._end_block()  # a signal may have come before the work began
            raise
        finally:
            if name[:3] == "run":
                sigterm.restore()  # only the main thread can do it

    def _undo(self) -> Any:
        return self._core.__aexit__(KeyboardInterrupt, None, None)

    def _iterate(self, method: Callable[..., Any], /, *args: Any, **options: Any) -> Iterator[Any]:
        """Iterate over an asynchronous generator."""
        self._is_inherited(method.__name__)
        items = method(*args, **options)
        loop = process_loop()
        try:
            while loop is process_loop():
                try:
                    item = run(anext(items))
                except StopAsyncIteration:
                    return
                yield present(item)
            raise RuntimeError("an iteration cannot continue in a forked child; start a new one")
        finally:
            # This may be a finalizer, which must not wait.
            loop.call_from_thread(lambda: start(items.aclose()))


def _has_begun(coroutine: Any) -> bool:
    return coroutine is not None and getcoroutinestate(coroutine) != CORO_CREATED


def present(value: Any) -> Any:
    """Wrap ``value`` in its blocking class, or return it unchanged if it has no such class."""
    kind = type(value)
    if kind is list:
        return [present(each) for each in value]
    blocking = Facade._classes.get(f"{kind.__module__}.{kind.__name__}")
    if blocking is None:
        return value
    found = Facade._instances.get(id(value))
    if found is None:
        found = Facade._instances[id(value)] = object.__new__(blocking)
        found._core = value
        if getattr(value, "token", 0):  # it was acquired for the user, as partitions are
            found._loop = process_loop()
    return found
