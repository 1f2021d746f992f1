"""Selects the files of a rollback.

The command applies this to the backup's newest state, and the worker to its own folder, so that the
worker changes what the command has listed.
"""

from collections.abc import Callable, Iterator, Mapping, Set
from typing import NamedTuple

from uring.client.ring_files.backups.shared.format import Entry, Manifest, path_of
from uring.client.ring_files.backups.shared.options import Patterns, matches, parents_of
from uring.client.ring_files.folders.files import database_of
from uring.core.recipes.rings.orders import Order


class Tree(NamedTuple):
    files: Set[str] = frozenset()
    folders: Set[str] = frozenset()
    is_database: Callable[[str], bool] = lambda path: False
    """Tells whether one of ``files`` is a database.  It may read the file, so call it sparingly."""
    others: Set[str] = frozenset()
    """The paths that a swap never moves: links, special files, excluded or unreadable folders."""

    @classmethod
    def of(cls, manifest: Manifest) -> Tree:
        entries = entries_by_path(manifest)
        files = {path for path, entry in entries.items() if not entry.is_folder}
        folders = (entries.keys() - files) | _parents(entries.keys())
        return cls(files, folders, lambda path: entries[path].is_database)

    @property
    def paths(self) -> set[str]:
        return {*self.files, *self.folders, *self.others}

    def has_database(self, path: str) -> bool:
        return path in self.files and self.is_database(path)


class Selection(NamedTuple):
    """The files that a rollback replaces: those matching ``patterns`` (or all), unless excluded."""

    patterns: tuple[str, ...] = ()
    groups: Patterns = Patterns()

    @classmethod
    def of(cls, order: Order, groups: Patterns) -> Selection:
        """Return which files an order replaces.  Only a rollback spares the excluded files."""
        return cls(order.files, groups if order.kind == "rollback" else Patterns())

    def includes(self, path: str) -> bool:
        is_matched = not self.patterns or matches(path, self.patterns)
        return is_matched and self.groups.group_of(path) != "excluded"

    def incoming(self, wanted: Tree) -> Tree:
        """Return the selected files of the ``wanted`` state, with the folders that contain them."""
        selected = self._select(wanted, wanted)
        folders = (selected - wanted.files) | _parents(selected)
        return Tree(selected & wanted.files, folders, wanted.is_database)

    def outgoing(self, current: Tree, incoming: Tree) -> set[str]:
        """Return the ``current`` paths that are set aside to make way for the ``incoming`` ones."""
        selected = self._select(current, incoming)
        return selected - _parents(current.paths - selected)

    def find_obstacles(self, current: Tree, incoming: Tree) -> set[str]:
        """Return the paths that a swap must keep, but that clash with an incoming file."""
        staying = current.paths - self.outgoing(current, incoming)
        shared_folders = current.folders & incoming.folders
        leaders = {self._leader_of(it, current, incoming) for it in incoming.files}
        return (staying & (incoming.paths | leaders)) - shared_folders

    def find_companions(self, current: Tree, wanted: Tree) -> dict[str, str]:
        """Find the files that a rollback would leave, although it replaces a related file.

        Map each to that file.  Related names differ by a suffix, like ``7.dat`` and ``7.dat.wal``.
        """

        def is_in_set(path: str) -> bool:
            is_database = current.has_database(path) or wanted.has_database(path)
            is_alone = not is_database and self._leader_of(path, current, wanted) == path
            return is_alone and self.groups.group_of(path) == "set"

        incoming = self.incoming(wanted)
        selected = {*incoming.files, *self.outgoing(current, incoming)}
        files = {*current.files, *wanted.files}
        companions: dict[str, str] = {}
        for path in sorted(files):
            for stem in files.intersection(_stems_of(path)):
                if (stem in selected) != (path in selected) and is_in_set(stem) and is_in_set(path):
                    companions |= {path: stem} if stem in selected else {stem: path}
        return companions

    def _select(self, tree: Tree, incoming: Tree) -> set[str]:
        files = (it for it in tree.files if self.includes(self._leader_of(it, tree, incoming)))
        return {*files, *filter(self.includes, tree.folders)}

    def _leader_of(self, path: str, tree: Tree, incoming: Tree) -> str:
        """Return the database if ``path`` is its sidecar, or else ``path``.

        Both are selected together, because an old log would corrupt a restored database.
        """
        database = database_of(path)
        if not database:
            return path
        # The backup leaves such a file out, without looking at the excluded one.
        is_excluded = self.groups.group_of(database) == "excluded"
        is_sidecar = is_excluded or incoming.has_database(database) or tree.has_database(database)
        return database if is_sidecar else path


def entries_by_path(manifest: Manifest) -> Mapping[str, Entry]:
    return {path_of(name): entry for name, entry in manifest.entries.items()}


def _parents(paths: Set[str]) -> set[str]:
    return {parent for path in paths for parent in parents_of(path)}


def _stems_of(path: str) -> Iterator[str]:
    """Yield the paths that this one extends by a suffix: ``7`` and ``7.db`` for ``7.db.wal``."""
    ends = range(path.rfind("/") + 2, len(path))
    return (path[:end] for end in ends if not path[end].isalnum())
