"""The check that keeps a service from creating an empty cluster while its data is elsewhere.

It refuses for any of these *objections*:

- The folder has a token but no data, is a link that leads nowhere, or is on record and has
  vanished.  Only the default folder may be deleted to reset a service.
- A service of this directory has used another folder.  If the user has named the new one, the other
  node must be *needed*, which means that it is running, or has keys, jobs or rings.
- The folder's path has led through a link to a node that is needed.
- The backup folder has backups, is unreadable, does not respond, or was in use and is gone.
"""

import shlex
import time
from collections.abc import Iterator, Sequence
from contextlib import suppress
from pathlib import Path

from attrs import frozen

from uring.cli.one_machine import backup_folder
from uring.cli.one_machine.earlier_nodes import (
    LISTED_MAX,
    behind_spelling,
    has_vanished,
    is_needed,
    other_nodes,
    start_directories,
)
from uring.cli.one_machine.folder import NodeFolder
from uring.cli.progress import warn
from uring.client.local_cluster import (
    FOLDER_VARIABLE,
    SERVICE_FOLDER,
    assignment,
    cluster_in,
    common_directories,
    has_lost_data,
)
from uring.raft_node.backup import hung_disk
from uring.utils.system.file_checks import exists

ALLOW_EMPTY = "--allow-empty"


@frozen
class Objection:
    fact: str
    ways: Sequence[tuple[str, str]]
    """The ways to the data.  Each has a purpose, and a command that may be empty."""
    preparation: str = ""
    """The command without which an empty cluster would have no healthy backups."""


@frozen
class EmptyStart:
    """The start of a service whose ``folder`` has no data."""

    folder: NodeFolder
    spelled: Path | None
    """The folder as the user has named it, or None for the default."""
    arguments: Sequence[str]
    """The arguments of ``uring up``, without --data-dir."""

    def check(self) -> None:
        """Raise ValueError if there is an objection.  Can also raise OSError."""
        own = list(self._to_folder())
        if found := [*own, *self._to_earlier_nodes(), *self._to_backups(is_loss_stated=bool(own))]:
            raise ValueError(self._refusal(found))

    def _refusal(self, found: list[Objection]) -> str:
        lines = [
            f"{'; '.join(each.fact for each in found)}.  A new node would lack the service's "
            "keys, jobs and rings.  Nothing was changed."
        ]
        start = self._command(self.folder.path, ALLOW_EMPTY)
        start_empty = " && ".join([*filter(None, (each.preparation for each in found)), start])
        ways = dict.fromkeys(way for each in found for way in each.ways)
        for purpose, command in (*ways, ("to start an empty node", start_empty)):
            purpose = purpose[0].upper() + purpose[1:]
            lines.append(f"{purpose}:\n    {command}" if command else f"{purpose}.")
        return "\n".join(lines)

    def _command(self, folder: Path, *options: str) -> str:
        """The user may paste it into a shell that lacks the service's variables."""
        variables = assignment(folder)
        if backups := backup_folder.configured():
            variables += f" {backup_folder.VARIABLE}={shlex.quote(str(backups))}"
        return f"{variables} {shlex.join(['uring', 'up', *options, *self.arguments])}"

    def _to_folder(self) -> Iterator[Objection]:
        path = self.folder.path
        spelled = (self.spelled or Path(SERVICE_FOLDER)).absolute()
        if spelled.is_symlink() and not exists(spelled):
            fact = f"{spelled} leads to {path}, which does not exist"
            yield Objection(fact, [("to keep the data, mount its disk", "")])
        elif self.folder.exists and has_lost_data(path):
            # The data may have moved to another node, and an empty one would grant its locks again.
            moved = (
                'if it has moved to a separate node, run the command without "uring up" and '
                f"{FOLDER_VARIABLE}.  Otherwise, put it back, or restore a backup"
            )
            ways = [(moved, "" if backup_folder.configured() else self.folder.restore_command())]
            fact = f"{self.folder.data} is missing, although a node has run here"
            yield Objection(fact, ways)
        elif self.spelled is not None and has_vanished(self.folder):
            ways = [("to keep the data, mount its disk, or put it back", "")]
            if not backup_folder.configured():
                ways.append(("if it is lost, restore a backup", self.folder.restore_command()))
            yield Objection(f"{path} has no data, although a node has run there", ways)

    def _to_earlier_nodes(self) -> Iterator[Objection]:
        directories = start_directories()
        earlier = behind_spelling(self.folder, self.spelled or Path(SERVICE_FOLDER))
        if self.spelled is None:
            others = other_nodes(self.folder, directories[:1])
            earlier = [*other_nodes(self.folder, directories[1:]), *earlier]
        else:
            is_common = not common_directories().isdisjoint(directories)
            found = [] if is_common else other_nodes(self.folder, directories)
            # An earlier release's node is the likelier one, and has its own advice.
            others = [] if any(map(is_needed, earlier)) else list(filter(is_needed, found))
        if others:
            fact = f"a service of this directory has its data in {others[0]}"
            yield Objection(fact, self._ways_to(others))
            return
        candidates = dict.fromkeys(earlier)
        if other := next(filter(is_needed, candidates), None):
            move = (
                "before that release is removed, stop the service, move its node's folder to a "
                "place that outlasts releases, and name that place instead"
            )
            fact = f"an earlier release has its data in {other}"
            ways = self._ways_to([other])
            # A later release has run on a node of its own, even if that has no user's data.
            if other != next(iter(candidates)) and not cluster_in(other):
                ways = [("to continue with that data", self._return_to(other))]
            yield Objection(fact, [*ways, (move, "")])

    def _ways_to(self, others: list[Path]) -> list[tuple[str, str]]:
        other, *older = others
        ways = [("to continue with that data", self._command(other))]
        if cluster_in(other):
            program = shlex.join(self.arguments[self.arguments.index("--") + 1 :])
            ways = [
                ("that node is running.  To share it", f"{assignment(other)} {program}"),
                ("to take its place, stop it, and run", self._command(other)),
            ]
        purpose = "to use an earlier node of this directory"
        return ways + [(purpose, self._return_to(each)) for each in older[:LISTED_MAX]]

    def _return_to(self, other: Path) -> str:
        """Return the command that starts a node after another one has issued fencing tokens."""
        return f"{NodeFolder(other).recover_command} && {self._command(other)}"

    def _to_backups(self, is_loss_stated: bool) -> Iterator[Objection]:
        if (path := backup_folder.configured()) is None:
            return
        # Imported here, so that an ordinary start stays quick and small.
        from uring.raft_node.backup.contents import list_backups

        def search() -> Objection | None:
            backups = []
            with suppress(FileNotFoundError, NotADirectoryError):
                backups = list_backups(hung_disk.responsive(path))
            return self._judge(path, backups, is_loss_stated)

        try:
            found = hung_disk.search_patiently(path, search, warn)
        except OSError as error:
            fact = f"{path}, which may have backups, cannot be read ({error.strerror})"
            found = Objection(fact, [("repair that folder, disk or share, and start again", "")])
        if found:
            yield found

    def _judge(self, path: Path, backups: list[Path], is_loss_stated: bool) -> Objection | None:
        from uring.core.diagnosis.backups import set_aside_command
        from uring.raft_node.backup.names import shell_patterns

        no_data = "" if is_loss_stated else f"{self.folder.path} has no data, and "
        check = ("check the node folder's name, and that all disks are mounted", "")
        if backups:
            restore = ("if the data is lost, restore it", self.folder.restore_command(path))
            aside = time.strftime("earlier-%Y%m%dT%H%M%SZ", time.gmtime())
            return Objection(
                f"{no_data}{path} has backups",
                [check, restore],
                set_aside_command(str(path), shell_patterns(backups), aside),
            )
        if backup_folder.is_missing(path, self.folder.path):
            return Objection(
                f"{no_data}its backup folder {path} is missing or not mounted",
                [
                    check,
                    (
                        "if the data is lost, mount the backups, and run",
                        self.folder.restore_command(path),
                    ),
                ],
                f"mkdir -p {shlex.quote(str(path))}",
            )
        return None
