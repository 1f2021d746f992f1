"""Tells a node's own backups from those that a copy of its disk has written under the same name.

A clone or a snapshot has all of the node's IDs.  So the node notes each backup's name in its data
directory before the file gets that name.  All methods do blocking I/O, and none raises.
"""

from collections.abc import Callable, Sequence
from contextlib import suppress
from pathlib import Path
from typing import BinaryIO

from attrs import define, field

from uring.raft_node.backup.names import Kept, parse_name
from uring.raft_node.store import records
from uring.raft_node.store.failures import StoreDamaged
from uring.utils.system.durable_files import replace_file, sync

NOTE = "backup-names"
MISSING_MAX = 100
"""How many names stay in the note although their files are gone.  The disk may be unmounted."""


@define(eq=False)
class BackupNote:
    path: Path
    instance: str
    """The data directory's instance ID, in hexadecimal."""
    last_index: int
    """Where the log ended when the node started."""
    problem: str | None = field(default=None, init=False)
    """Why the note could not be read or written.  The next backup that is noted clears it."""
    _is_own: dict[str, bool] = field(factory=dict, init=False)
    _is_loaded: bool = field(default=False, init=False)
    _has_copy: bool = field(default=False, init=False)
    _file: BinaryIO | None = field(default=None, init=False)
    """The note stays open, so that it can be emptied if its directory becomes unwritable."""

    def __attrs_post_init__(self) -> None:
        self._reopen()

    def close(self) -> None:
        if self._file:
            self._file.close()

    def own(self, found: Sequence[Kept], instance_of: Callable[[Kept], str]) -> list[Kept]:
        """Return the node's own backups among all that were ``found`` under its name."""
        is_first = not self._is_loaded
        is_complete = not is_first or self._load()
        noted = [parse_name(name) for name, is_own in self._is_own.items() if is_own]
        oldest = min((each[2] for each in noted if each), default=None)

        def is_own(backup: Kept) -> bool:
            if oldest and backup.index <= oldest.index and backup.taken < oldest.taken:
                return True  # It was pruned long ago, and somebody has put it back.
            if not is_first:
                return False
            # A stored backup may name no instance.  A lost disk had another instance.
            if instance_of(backup) != self.instance:
                return True
            return not is_complete and backup.index <= self.last_index

        new = {each.name: is_own(each) for each in found if each.name not in self._is_own}
        names = {each.name for each in found}
        for name in [each for each in self._is_own if each not in names][:-MISSING_MAX]:
            del self._is_own[name]
        self._is_own |= new
        self._has_copy = not all(self._is_own[name] for name in names)
        if new:
            self._save()
        return [each for each in found if self._is_own[each.name]]

    def add(self, name: str) -> None:
        """Note the name that the node is about to give to a backup."""
        self._is_own[name] = True
        self.problem = None
        self._save()

    def withdraw(self, name: str) -> None:
        """Note that a copy has taken ``name`` first."""
        self._is_own[name] = False
        self._has_copy = True
        self._save()

    def _load(self) -> bool:
        """Read the note, and return whether it can be trusted to have all the node's backups."""
        self._is_loaded = True
        try:
            if not (content := self.path.read_bytes()):
                return False
            self._is_own = records.decode(NOTE.encode(), content, dict[str, bool])
        except FileNotFoundError:
            return False
        except (OSError, StoreDamaged) as problem:
            cause = problem.strerror if isinstance(problem, OSError) else "it is damaged"
            self.problem = f"cannot read the file {NOTE} in the data directory: {cause}"
            return False
        # If this process cannot write the note, the previous one may have failed as well.
        return self._save()

    def _save(self) -> bool:
        try:
            replace_file(self.path, records.encode(NOTE.encode(), self._is_own))
        except OSError as problem:
            self.problem = f"cannot write the file {NOTE} in the data directory: {problem.strerror}"
            # With an outdated note, the next start would take the node's backups for a copy's.
            if self._file and not self._has_copy:
                with suppress(OSError, ValueError):  # The node may have stopped, and closed it.
                    self._file.truncate(0)
                    sync(self._file.fileno())
            return False
        finally:
            self._reopen()
        return True

    def _reopen(self) -> None:
        if self._file is None or not self._file.closed:
            with suppress(OSError):
                file = self.path.open("r+b", buffering=0)
                self.close()
                self._file = file
