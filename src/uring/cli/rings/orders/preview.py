"""Works out from the backup what a rollback will change, and refuses one that would do harm."""

import glob
import posixpath
import re
import shlex
from collections.abc import Iterable, Iterator, Set
from contextlib import suppress
from typing import NamedTuple

from uring.cli import exit_codes
from uring.cli.exit_codes import Stop
from uring.client.named_rings.errors import BackupError, DamagedBackup
from uring.client.ring_files.backups.shared.format import Entry, Manifest, path_of
from uring.client.ring_files.backups.shared.options import Patterns
from uring.client.ring_files.backups.shared.restoring import Choice, Reader, read_states
from uring.client.ring_files.backups.shared.rollback_selection import (
    Selection,
    Tree,
    entries_by_path,
)
from uring.core.recipes.rings.advice import ring_command

NAMED_MAX = 5
_UNDECODABLE = re.compile("[\udc80-\udcff]")
_ANY_UNDECODABLE = "[! -\ud7ff\ue000-\U0010ffff]"
"""Stands for such a byte in an order, which is stored as JSON.  ``?`` would match any letter."""


class Rollback(NamedTuple):
    """The command's arguments."""

    ring: str
    backup: str
    before: float | None
    vnode: int
    files: tuple[str, ...]
    force: bool = False
    allows_absent: bool = False
    state: int | None = None


class Preview:
    """Compares with the newest state, because only the worker has the current files.

    :param groups: The worker's ``backup_exclude`` and ``backup_independent``.
    """

    def __init__(self, rollback: Rollback, groups: Patterns) -> None:
        self._rollback = rollback
        states = {} if rollback.state is None else {rollback.vnode: rollback.state}
        self.reader = Reader(rollback.backup, rollback.ring, rollback.before, states)
        self.manifest, self.choice = self.reader.choose(rollback.vnode)
        self.newest_choice: Choice | None = None
        self._newest: Manifest | None = None
        with suppress(BackupError):  # its damage may be the reason for the rollback
            reader = Reader(rollback.backup, rollback.ring, None)
            self._newest, self.newest_choice = reader.choose(rollback.vnode)
        self.wanted = Tree.of(self.manifest)
        self.current = Tree.of(self._newest or self.manifest)
        paths = self.wanted.paths | self.current.paths
        patterns = dict.fromkeys(_as_pattern(each, paths) for each in rollback.files)
        self.selection = Selection(tuple(patterns), groups)
        self.incoming = self.selection.incoming(self.wanted)
        self.outgoing = self.selection.outgoing(self.current, self.incoming) & self.current.files

    def check(self) -> None:
        """Raise Stop or BackupError unless the selected files can return without the others."""
        for pattern in self.selection.patterns:
            self._check_match(pattern)
        if obstacles := self.selection.find_obstacles(self.current, self.incoming):
            path = min(obstacles)
            advice = f"add {file_option(path)}"
            if self.selection.includes(path):
                advice = "move the excluded files out of that folder"
            raise _refusal(f"{path} is not replaced, but is in the way; {advice}")
        companions = self.selection.find_companions(self.current, self.wanted)
        if companions and not self._rollback.force:
            left, selected = min(companions.items())
            options = " ".join(map(file_option, sorted(companions)[:NAMED_MAX]))
            more = ", and so on" if len(companions) > NAMED_MAX else ""
            raise _refusal(
                f"{selected} would be separated from {left}, which can lose or damage their data, "
                f"as with a database and its log.  To roll back both, add {options}{more}.  If "
                "they are unrelated, add --force"
            )

    def gaps(self) -> Iterator[str]:
        """Yield a warning for each selected file that the last backup could not copy."""
        newest = self.newest_choice
        for name, reason in (newest.stale | newest.missing).items() if newest else ():
            if self.selection.includes(path := path_of(name)):
                yield f"{path} has no current backup, so no undo can return it: {reason}"

    def changes(self) -> dict[str, str]:
        wanted = entries_by_path(self.manifest)
        newest = None if self._newest is None else entries_by_path(self._newest)
        changes = dict.fromkeys(self.outgoing, "removed")
        for path in self.incoming.files:
            if path not in self.outgoing:
                changes[path] = "brought back"
            elif newest is None or not self._is_equal(wanted[path], newest[path]):
                changes[path] = "reverted"
            else:
                changes[path] = "reverted, if it has changed since the last backup"
        return dict(sorted(changes.items(), key=lambda each: (each[1], each[0])))

    def _is_equal(self, first: Entry, second: Entry) -> bool:
        """With patches, different objects can have the same content."""
        if first.size != second.size or not (first.patches or second.patches):
            return _content(first) == _content(second)
        try:
            return self._digest_of(first) == self._digest_of(second)
        except DamagedBackup:
            return False

    def _digest_of(self, entry: Entry) -> str:
        return entry.digest or self.reader.read_digest(self._rollback.vnode, entry)

    def _check_match(self, pattern: str) -> None:
        rollback = self._rollback
        alone = self.selection._replace(patterns=(pattern,))
        if alone.incoming(self.wanted).paths:
            return
        if any(map(alone.includes, self._needed_without(pattern))):
            return
        # An undo must remove the files that a rollback has only just brought back.
        trees = self._kept_trees() if rollback.allows_absent else ()
        if any(alone.incoming(each).paths for each in trees):
            return
        if Selection((pattern,)).incoming(self.wanted).paths:
            advice = "The worker's backup_exclude covers every match, and such files stay in place"
        elif alone.incoming(self.current).paths:
            advice = "To set aside the files that match now, add --allow-absent"
        else:
            examples = ", ".join(sorted(self.wanted.paths)[:3]) or "no files"
            options = "--list", "--vnode", str(rollback.vnode)
            command = ring_command("restore", rollback.ring, rollback.backup, *options)
            advice = f"That state begins with: {examples}.  To see the other states, run: {command}"
        raise BackupError(
            f"no file of vnode {rollback.vnode} matches {pattern!r} at that time, so nothing was "
            f"changed.  {advice}"
        )

    def _needed_without(self, pattern: str) -> list[str]:
        """Return the paths that a refusal would ask for, even if the chosen state lacks them."""
        others = tuple(it for it in self.selection.patterns if it != pattern)
        rest = self.selection._replace(patterns=others)
        incoming = rest.incoming(self.wanted)
        if not incoming.paths:
            return []
        obstacles = rest.find_obstacles(self.current, incoming)
        return [*obstacles, *rest.find_companions(self.current, self.wanted)]

    def _kept_trees(self) -> Iterable[Tree]:
        states = read_states(self.reader.backup.vnode(self._rollback.vnode))
        return (Tree.of(each) for each in states if isinstance(each, Manifest))


def file_option(path: str) -> str:
    return shlex.quote(f"--file={escape(path)}")


def _as_pattern(text: str, paths: Set[str]) -> str:
    """A shell completes a folder's name with a slash, and a name can contain wildcards."""
    if not text:
        raise Stop(exit_codes.BAD_USE, "--file is empty; name a file or a folder in the vnode")
    path = posixpath.normpath(text)
    return escape(path) if path in paths else _UNDECODABLE.sub(_ANY_UNDECODABLE, path)


def escape(path: str) -> str:
    return _UNDECODABLE.sub(_ANY_UNDECODABLE, glob.escape(path))


def _content(entry: Entry) -> object:
    return entry.size, [(each.offset, each.digest) for each in entry.chunks]


def _refusal(text: str) -> Stop:
    return Stop(exit_codes.CONFLICT, f"nothing was changed, because {text}")
