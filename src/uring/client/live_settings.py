"""Live settings: a self-updating mapping of the keys under a prefix."""

from collections.abc import (
    AsyncIterator,
    Awaitable,
    Callable,
    Hashable,
    ItemsView,
    Iterable,
    Iterator,
    KeysView,
    Mapping,
    ValuesView,
)
from types import MappingProxyType
from typing import Any, Self

from uring.client.context import Context
from uring.client.errors import InvalidType
from uring.client.problems import Problem
from uring.client.results import Item
from uring.client.watches.followed_keys import FollowedKeys
from uring.core.recipes.argument_checks import check_length, check_text
from uring.core.recipes.values import Decoded
from uring.errors import Unavailable, UringError
from uring.utils.runtime.base import Condition, Task

REFRESH_SECONDS = 3.0
"""How long a forked child waits for fresh settings before using the values it inherited."""
START_SECONDS = 1.0
"""How long ``start()`` waits for values in asyncio and Twisted if ``lazy`` is True."""
_MISSING: Any = object()


class Settings(Mapping[str, Decoded]):
    """A read-only, self-updating mapping, returned by :meth:`uring.client.Client.settings`.

    The mapping holds the keys under a prefix, with that prefix removed from their names.  Use
    ``async with`` or :meth:`start` to load the values.  A watch then keeps them up to date, so
    reading a setting sends no request.

    The values keep updating in a forked child.  Its first read waits up to three seconds for
    current values, and then falls back to the parent's.
    """

    _can_fork = True

    def __init__(
        self, context: Context, prefix: str, decode: Callable[[Any], Decoded] | None, lazy: bool
    ) -> None:
        if decode is not None and not callable(decode):
            raise InvalidType(f"decode must be a function such as json.loads, not {decode!r}")
        self._context = context
        self._runtime = context.runtime
        self._prefix = check_length("prefix", check_text("prefix", prefix), 0)
        self._declared_prefix = self._prefix
        self._outer_prefix: Callable[[], str] = str
        """Returns the text that goes before the declared prefix, whenever the watch begins."""
        self._decode = decode
        self._is_lazy = lazy
        self._loads_in_background = lazy and not self._runtime.has_blocking_work
        self._values: dict[str, Decoded] = {}
        self._is_shared = False
        """Whether a snapshot shows ``_values``, so that the next update must change a copy."""
        self._stored: dict[str, Item] = {}
        self._invalid: set[str] = set()
        self._revision = 0
        self._is_filled = False
        self._readers: dict[object, set[str]] = {}
        """For each active :meth:`changes` iterator, the changed names it has not yielded yet."""
        self._unseen: dict[str, Any] = {}
        """The settings that have changed since the last read, with the values that they had."""
        self._changed = Condition(self._runtime)
        self._keys: FollowedKeys | None = None
        self._following: Task[None] | None = None
        subject = f"the settings {self._prefix!r}"
        self._abandoned = Problem(context, subject, fails_health=False, kind="cluster")
        self._loop: Hashable = None
        self._begun_at = 0.0
        self._configuration: object = None

    def __getitem__(self, name: str) -> Decoded:
        return self._read()[name]

    def __iter__(self) -> Iterator[str]:
        return iter(self.snapshot())

    def __len__(self) -> int:
        return len(self._read())

    def keys(self) -> KeysView[str]:
        """Return the names of all settings, as of a single revision."""
        return self.snapshot().keys()

    def values(self) -> ValuesView[Decoded]:
        """Return the values of all settings, as of a single revision."""
        return self.snapshot().values()

    def items(self) -> ItemsView[str, Decoded]:
        """Return the (name, value) pairs of all settings, as of a single revision."""
        return self.snapshot().items()

    def snapshot(self) -> Mapping[str, Decoded]:
        """Return an immutable mapping of all settings, as of a single revision.

        Use this to read several related settings without a change slipping in between the reads.
        """
        values = self._read()
        self._is_shared = True
        return MappingProxyType(values)

    def _read(self) -> dict[str, Decoded]:
        self._follow_again()
        if not self._is_filled:
            raise self._not_loaded()
        self._unseen.clear()
        return self._values

    @property
    def revision(self) -> int:
        """The revision that the current values reflect."""
        self._unseen.clear()
        return self._revision

    @property
    def is_current(self) -> bool:
        """Whether all values are up to date and valid, and the watch is connected.

        An unresponsive connection is detected within 5 seconds, or 15 on etcd.
        """
        self._follow_again()
        return self._keys is not None and self._keys.is_current and not self._invalid

    @property
    def invalid(self) -> frozenset[str]:
        """The names of the settings whose stored value cannot be decoded.

        Each of these settings keeps its last valid value, if it had one.
        """
        return frozenset(self._invalid)

    async def changes(self) -> AsyncIterator[set[str]]:
        """Yield the names of the changed settings after each update, until :meth:`close`.

        Each result is a set.  The first set includes everything that has changed since you last
        read a setting.  If you iterate slowly, several updates are merged into one set.
        """
        reader = object()
        unread = set(self._unseen)
        if not self._is_loading():
            self._read()
        self._readers[reader] = unread
        try:
            while await self._changed.until(lambda: unread or self._is_over()) and unread:
                names = set(unread)
                unread.clear()
                yield names
        finally:
            del self._readers[reader]
        if self._following is not None:
            self._following.result()

    async def __aenter__(self) -> Self:
        return await self.start()

    async def __aexit__(self, *raised: object) -> None:
        await self.close()

    async def start(self) -> Self:
        """Load the values, and keep them up to date until :meth:`close` is called.

        Returns this object.  Raises UringError if the values cannot be loaded.
        """
        if self._following is not None:
            raise RuntimeError("this object is in use; call client.settings() again")
        try:
            following = self._begin()
            if not self._loads_in_background:
                await self._until_filled(following)
            elif await self._changed.until(self._has_begun, START_SECONDS) and following.is_done:
                following.result()
        except BaseException:
            await self.close()
            raise
        return self

    async def close(self) -> None:
        """Stop watching for changes.  The last values remain readable."""
        following = self._following
        self._following = None
        self._keys = None
        self._is_lazy = False
        self._abandoned.withdraw()
        if following is not None and not self._runtime.has_ended(self._loop):
            following.cancel()
            self._changed.notify()

    def _is_loading(self) -> bool:
        return self._loads_in_background and not self._is_filled and not self._is_over()

    def _not_loaded(self) -> BaseException:
        if self._is_loading():
            return Unavailable(f"no node has sent the keys {self._prefix!r} yet")
        if self._following is not None and isinstance(self._following.error, UringError):
            return self._following.error.with_traceback(None)
        return RuntimeError(
            "settings can be read only inside `with`, after start(), or with lazy=True in the "
            "blocking client"
        )

    def _loading(self) -> Awaitable[object] | None:
        """Return an awaitable that the blocking client must wait for before a read, or None."""
        self._follow_again()
        following = self._following
        if self._is_lazy:
            if following is None or (following.is_done and not self._is_locked_out(following)):
                following = self._begin()  # also restarts the watch after client.close()
            if not self._is_filled:
                return self._until_filled(following)
        if self._has_begun():
            return None
        left = self._begun_at + REFRESH_SECONDS - self._runtime.seconds()
        return self._changed.until(self._has_begun, left) if left > 0 else None

    def _is_locked_out(self, following: Task[None]) -> bool:
        """Return whether reads must keep the last values, because no new watch can succeed."""
        return self._is_filled and self._context.transport.lockout(following.error) is not None

    async def _until_filled(self, following: Task[None]) -> None:
        timeout = self._context.timeout
        if not await self._changed.until(self._has_begun, timeout):
            raise Unavailable(f"no node has sent the keys {self._prefix!r} in {timeout:g} s")
        if following.is_done:
            following.result()

    def _has_begun(self) -> bool:
        return self._is_over() or (self._keys is not None and self._keys.is_filled)

    def _is_over(self) -> bool:
        return self._following is None or self._following.is_done

    def _begin(self) -> Task[None]:
        self._prefix = self._outer_prefix() + self._declared_prefix
        self._loop = self._runtime.current_loop()
        self._changed = Condition(self._runtime)
        self._begun_at = self._runtime.seconds()
        self._configuration = self._context.configuration
        self._abandoned.withdraw()
        keys = FollowedKeys(
            self._context, self._prefix, raises="if_locked_out" if self._is_filled else "at_start"
        )
        self._keys = keys
        self._following = self._runtime.start(self._follow(keys), self._changed.notify)
        return self._following

    def _follow_again(self) -> None:
        """Restart the watch after a fork, or after a test has redirected the client."""
        runtime = self._runtime
        if self._following is None or not runtime.current_loop():
            return
        is_forked = not self._following.is_done and runtime.has_ended(self._loop)
        has_moved = self._configuration is not self._context.configuration
        if has_moved and self._is_lazy:  # discard the values from the previous cluster
            self._values = {}
            self._stored = {}
            self._is_filled = False
            self._invalid = set()
        if is_forked or has_moved:
            self._begin()

    async def _follow(self, changes: FollowedKeys) -> None:
        confirming = self._runtime.spawn(changes.confirm())
        is_first = True
        try:
            async with changes:
                async for keys, changed in changes:
                    self._revision = changes.revision
                    # After a restart, ``changed`` omits keys that were deleted while no watch was
                    # running, so add those keys.
                    self._apply(keys, {*changed, *(self._stored if is_first else ())})
                    is_first = False
        except UringError as error:
            if self._is_filled:
                self._abandoned.report(f"are no longer watched: {error}")
            else:
                text = "stopped watching the settings {prefix}: {error}"
                self._runtime.log.warn(text, prefix=self._prefix, error=error)
            raise
        finally:
            confirming.cancel()

    def _apply(self, keys: dict[str, Item], changed: Iterable[str]) -> None:
        updates = {}  # Decode all values first, because ``decode`` may read other settings.
        for key in sorted(changed):
            name = key[len(self._prefix) :]
            item = keys.get(key)
            before = self._stored.pop(key, None)
            if item is None:
                self._invalid.discard(name)
                if name in self._values:
                    updates[name] = _MISSING
                continue
            self._stored[key] = item
            if before is not None and before.value == item.value:
                continue
            if (value := self._decoded(item)) is _MISSING:
                self._invalid.add(name)
            else:
                self._invalid.discard(name)
                updates[name] = value
        self._update(updates)
        if not self._is_filled:
            self._unseen.clear()
        self._is_filled = True
        for unread in self._readers.values():
            unread.update(updates)
        self._changed.notify()

    def _update(self, updates: Mapping[str, Any]) -> None:
        if self._is_shared:
            self._values = self._values.copy()
            self._is_shared = False
        for name, value in updates.items():
            if self._unseen.setdefault(name, self._values.get(name, _MISSING)) is value:
                del self._unseen[name]
            if value is _MISSING:
                del self._values[name]
            else:
                self._values[name] = value

    def _decoded(self, item: Item) -> Any:
        try:
            return item.value if self._decode is None else self._decode(item.value)
        except Exception as error:
            text = (
                "the value of {key} cannot be decoded: {error!r}; until it is corrected, running "
                "processes keep the previous value, and new ones have none"
            )
            self._runtime.log.warn(text, key=item.key, error=error)
            return _MISSING
