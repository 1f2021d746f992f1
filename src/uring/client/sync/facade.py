"""The base class of the blocking API, which forwards calls to the asynchronous implementation."""

from collections.abc import Callable, Iterator
from inspect import CORO_CREATED, getcoroutinestate
from typing import Any, ClassVar
from weakref import WeakValueDictionary

from uring.utils.runtime import sigterm
from uring.utils.runtime.selector_loop import SelectorLoop
from uring.utils.runtime.threaded import process_loop, run, start

type JobResult = object
"""The return type of a blocking job, whose result is ignored.

Python's type system cannot express "anything but a coroutine", so type checkers accept an ``async
def`` job.  Such a job is rejected at run time instead.
"""
_ACQUIRING = frozenset({"acquire", "__aenter__"})
_RELEASING = frozenset({"release", "resign", "__aexit__"})
_ENDING = _RELEASING | {"close"}
_BINDING = _ACQUIRING | {"run", "start", "read", "__aiter__", "__anext__"}
"""The methods that tie an object to the calling process, so that a forked child cannot use it."""
_INHERITED: dict[str, Any] = {
    "wait_lost": True,
    **dict.fromkeys(("release", "resign", "stop", "close", "__aexit__")),
}
"""The return values of methods that a forked child calls on an inherited object.

These methods do nothing in the child, because it must not release what its parent holds.
"""


class Facade:
    """A blocking wrapper around an asynchronous object, which is stored in ``_core``."""

    _classes: ClassVar[dict[str, type[Facade]]] = {}
    """Maps the qualified name of each asynchronous class to its blocking wrapper class."""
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
        """Return whether this object belongs to a parent process, so that the call must be skipped.

        Raises RuntimeError if a forked child may not call the method ``name`` at all.
        """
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
        """Wait until the wrapped object has loaded its data, as needed before the first read."""
        loop = process_loop()
        loading = None if loop.is_caller() else loop.call(self._core._loading)
        if loading is not None:
            run(loading)

    def _get(self, read: Callable[[], Any]) -> Any:
        """Call ``read`` in the event loop to get an attribute of the wrapped object."""
        return process_loop().call(lambda: present(read()))

    def _get_held(self, read: Callable[[], Any], in_child: Any) -> Any:
        """Like :meth:`_get`, but return ``in_child`` in a forked child, which holds nothing."""
        return self._get(read) if self._loop in (None, process_loop()) else in_child

    def _call(self, method: Callable[..., Any], /, *args: Any, **options: Any) -> Any:
        """Call a non-coroutine method in the event loop, and return its result."""
        if self._is_inherited(method.__name__):
            return _INHERITED[method.__name__]
        return process_loop().call(lambda: present(method(*args, **options)))

    def _wait(self, method: Callable[..., Any], /, *args: Any, **options: Any) -> Any:
        """Call a coroutine method in the event loop, and wait for its result.

        A signal handler can raise an exception, such as KeyboardInterrupt, at any point.  If that
        interrupts acquiring or releasing a lock, this method still releases the lock.  Otherwise,
        its lease would be renewed forever.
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
                # Hide GeneratorExit, which would move the cleanup to the background.  Unlike a
                # coroutine, a blocking generator can still wait while it is being closed.
                args = (BaseException, *args[1:])
            if name in _ENDING and process_loop().is_caller():
                # A finalizer is running inside the client's own code.  Waiting here would deadlock,
                # so run the method in the background.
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
                self._core._end_block()  # a signal may have arrived before the coroutine started
            raise
        finally:
            if name[:3] == "run":
                sigterm.restore()  # only the main thread can restore a signal handler

    def _undo(self) -> Any:
        return self._core.__aexit__(KeyboardInterrupt, None, None)

    def _iterate(self, method: Callable[..., Any], /, *args: Any, **options: Any) -> Iterator[Any]:
        """Wrap an asynchronous generator method in a blocking iterator."""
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
            # Close the generator in the background, because this code may run in a finalizer, which
            # must not block.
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
        if getattr(value, "token", 0):  # already held when the user receives it, like a partition
            found._loop = process_loop()
    return found
