"""What a worker stores in its ``directory``: its identity, its joins, and its copies' states."""

from __future__ import annotations

from collections.abc import Collection, Mapping
from contextlib import suppress
from functools import partial
from typing import TYPE_CHECKING

import msgspec
from msgspec.structs import replace

from uring.client.workers.errors import StepFailed
from uring.core.recipes.rings.copies import CopyState
from uring.core.recipes.rings.fields import RunLength, compress, expand
from uring.core.recipes.rings.record import FORMAT, JoinAttempt
from uring.core.recipes.rings.state import Memory, RingState
from uring.errors import Conflict
from uring.utils.runtime.base import Condition, Runtime

if TYPE_CHECKING:
    from uring.client.named_rings.state_file import StateFile

LOCK_SECONDS = 30.0
"""How long a worker waits for its previous process to exit, and unlock the directory."""
_POLL_SECONDS = 0.1
_COPY_STATE_BYTES = 93
"""The maximum size of one vnode's copy state in the directory's state file."""
_GROWTH_BYTES = 16 << 10
"""Spare room in the directory's state file, so that it can still grow once the disk is full."""
_INSTANCE_BYTES = 12
_FORMAT_WITH_FOUND = 3


class JoinIds(msgspec.Struct, frozen=True, omit_defaults=True):
    """The random IDs of a worker's joins, which expose an outdated snapshot of its directory."""

    count: int = 0
    """How many times this directory has joined, according to the cluster's last reply, or 0."""
    answered: str = ""
    attempts: tuple[tuple[str, int], ...] = ()
    """The ID and lease of each join sent since the last reply.  Any may have taken effect."""

    @property
    def current(self) -> JoinAttempt:
        return JoinAttempt(self.count, (self.answered, *(each for each, _ in self.attempts)))

    def with_attempt(self, attempt: str, lease: int) -> JoinIds:
        return replace(self, attempts=(*self.attempts, (attempt, lease)))

    def without(self, ended: Collection[int], recorded: str) -> JoinIds:
        """Return these IDs without the unanswered joins whose leases are in ``ended``.

        The join with the ID ``recorded`` stays, because the cluster has recorded it.
        """
        # The oldest stays too, because an operator uses its ID to accept a refused directory.
        later = (it for it in self.attempts[1:] if it[1] not in ended or it[0] == recorded)
        return replace(self, attempts=(*self.attempts[:1], *later))


class _Content(msgspec.Struct, frozen=True):
    format: int
    ring: str
    worker: str
    instance: str
    memory: Memory | None
    copy_states: tuple[tuple[RunLength, CopyState], ...] = msgspec.field(name="marks")
    joins: JoinIds = JoinIds()
    is_paired: bool = False
    endpoints: tuple[str, ...] = ()


class StoredState:
    """The content of a worker's directory.  If ``path`` is None, it is kept only in memory.

    A change takes effect in memory immediately, and may reach the disk even if its write fails.  So
    every step that relies on a copy state must first wait for :meth:`save` or :meth:`sync`.
    """

    def __init__(self, runtime: Runtime, path: str | None, ring: str, worker: str) -> None:
        self.instance = runtime.random_bytes(_INSTANCE_BYTES).hex()
        self.memory: Memory | None = None
        self.copy_states: list[CopyState] = []
        """The copy state of each vnode.  The list is empty until the worker has joined once."""
        self.joins = JoinIds()
        self.is_paired = False
        """Whether the storage's root folder has recorded that it belongs to this directory."""
        self.endpoints: tuple[str, ...] = ()
        """The cluster's endpoints at the last join, or empty if they are unknown."""
        self._runtime = runtime
        self._path = path
        self._ring = ring
        self._worker = worker
        self._file: StateFile | None = None
        # Begin with one change, because a previous process may have died before syncing the file.
        self._changes = 1
        self._synced = 0
        self._is_writing = False
        self._written = Condition(runtime)

    @property
    def is_synced(self) -> bool:
        return self._synced == self._changes

    @property
    def holds(self) -> bool:
        """Whether the worker has ever joined its ring, and that ring has ``hold``."""
        return self.memory is not None and self.memory.hold

    async def open(self, stop_seconds: float = 0.0) -> None:
        """Lock and read the directory.  Raises Conflict if this worker must not use it.

        If an exiting process still has the lock, wait up to LOCK_SECONDS plus ``stop_seconds``.
        """
        if self._path is not None:
            content = await self._lock_soon(self._path, LOCK_SECONDS + stop_seconds)
            if content is not None:
                self._load(content)
            try:
                await self._write()
            except OSError as error:
                raise OSError(error.errno, error.strerror, self._path) from error

    def close(self) -> None:
        if self._file is not None:
            self._file.close()
            self._file = None

    async def _lock_soon(self, path: str, seconds: float) -> bytes | None:
        runtime = self._runtime
        deadline = runtime.seconds() + seconds
        has_logged = False
        while runtime.seconds() < deadline:
            with suppress(BlockingIOError):
                return await runtime.to_thread(partial(self._lock_and_read, path))
            if not has_logged:
                has_logged = True
                text = (
                    "waiting up to {seconds:g} s for another worker to release the directory "
                    "{path}; a directory has one process, so a server cannot use --workers"
                )
                runtime.log.warn(text, seconds=seconds, path=path)
            await runtime.sleep(_POLL_SECONDS)
        raise Conflict(
            f"the directory {path} is in use by another worker; run one process for each "
            "directory (not --workers 2), and give each its own name and storage"
        )

    def _lock_and_read(self, path: str) -> bytes | None:
        from uring.client.named_rings.state_file import (
            StateFile,  # not available on Windows
        )

        self._file = StateFile(path)
        return self._file.read()

    def _load(self, encoded: bytes) -> None:
        damaged = f"the directory {self._path} is damaged, or was written by a newer uring"
        advice = "restore it with its data, or set it aside, and start the worker with a new one"
        try:
            content = msgspec.json.decode(encoded, type=_Content)
        except (msgspec.DecodeError, UnicodeError) as error:
            raise Conflict(f"{damaged} ({error}); {advice}") from None
        size = 0 if content.memory is None else content.memory.size
        is_known = content.format in (1, FORMAT, _FORMAT_WITH_FOUND)
        if not is_known or sum(length for length, _ in content.copy_states) != size:
            raise Conflict(f"{damaged}; {advice}")
        if (content.ring, content.worker) != (self._ring, self._worker):
            raise Conflict(
                f"the directory {self._path} belongs to the worker {content.worker!r} of the ring "
                f"{content.ring!r}; use those names.  A new directory needs an empty storage, "
                "because joining deletes data that the directory does not know"
            )
        self.instance = content.instance
        self.memory = content.memory
        self.copy_states = expand(content.copy_states)
        self.joins = content.joins
        self.is_paired = content.is_paired
        self.endpoints = content.endpoints

    def remember(self, state: RingState) -> None:
        """Note the ring's identity, revision and workers, in case the cluster loses them."""
        previous = self.memory
        self.memory = Memory.of(state)
        self.copy_states = self.copy_states or [CopyState()] * self.memory.size
        # A new revision alone is not worth a write.
        is_same = previous is not None and previous.leads_to(state)
        if not (is_same and previous and previous.members == self.memory.members):
            self._changes += 1

    def set_joins(self, joins: JoinIds) -> None:
        if joins != self.joins:
            self.joins = joins
            self._changes += 1

    def set_endpoints(self, endpoints: tuple[str, ...]) -> None:
        if endpoints != self.endpoints:
            self.endpoints = endpoints
            self._changes += 1

    def set_paired(self, is_paired: bool) -> None:
        if is_paired != self.is_paired:
            self.is_paired = is_paired
            self._changes += 1

    async def save(self, copy_states: Mapping[int, CopyState]) -> None:
        """Change the copy states of some vnodes, and return once all copy states are durable."""
        self.set_copy_states(copy_states)
        await self.sync()

    def set_copy_states(self, copy_states: Mapping[int, CopyState]) -> None:
        for number, copy_state in copy_states.items():
            if self.copy_states[number] != copy_state:
                self.copy_states[number] = copy_state
                self._changes += 1

    async def sync(self) -> None:
        """Return once all changes so far are durable.  Concurrent callers share one write."""
        wanted = self._changes
        await self._written.until(lambda: not self._is_writing or self._synced >= wanted)
        if self._synced < wanted:
            try:
                await self._write()
            except OSError as error:
                raise StepFailed(
                    f"the directory {self._path} cannot be written: {error}"
                ) from error

    async def _write(self) -> None:
        changes = self._changes
        self._is_writing = True
        try:
            if self._path is not None:
                if self._file is None:
                    raise OSError("the worker has exited")
                await self._runtime.to_thread(partial(self._file.write, *self._encode()))
            self._synced = changes
        finally:
            self._is_writing = False
            self._written.notify()

    def _encode(self) -> tuple[bytes, int]:
        """Return the content of the state file, and how many bytes to reserve for it to grow to."""
        # The lowest format that can express the content, so that no reader drops a part of it.
        file_format = FORMAT if self.joins.count else 1
        copy_states = compress(self.copy_states)
        if any(copy_state.found for _, copy_state in copy_states):
            file_format = _FORMAT_WITH_FOUND
        identity = self._ring, self._worker, self.instance
        content = _Content(
            file_format,
            *identity,
            self.memory,
            copy_states,
            self.joins,
            self.is_paired,
            self.endpoints,
        )
        memory_bytes = len(msgspec.json.encode(self.memory))
        reserve = memory_bytes + _GROWTH_BYTES + _COPY_STATE_BYTES * len(self.copy_states)
        return msgspec.json.encode(content), reserve
