"""Chooses the manifest that a restore uses for a vnode, and says what it lacks."""

from __future__ import annotations

import math
from collections.abc import Iterator, Mapping, Sequence
from datetime import datetime
from itertools import pairwise
from typing import NamedTuple

from uring.client.named_rings.backups.layout import BackupFolder, VnodeFolder, complete_at
from uring.client.named_rings.backups.records import TENURE_GAP_SECONDS, Damage, Manifest, Pass
from uring.client.named_rings.errors import BackupError, DamagedBackup
from uring.client.named_rings.folders.tree import shown
from uring.core.recipes.rings import ring_command
from uring.utils.inputs.local_time import local_time

ATTEMPTS = 20
"""How often a restore starts a vnode again, because pruning has overtaken it."""
LAST_INTACT = math.inf
"""As ``before``, this chooses the newest state whose manifest is neither missing nor damaged."""


class Loss(NamedTuple):
    """A tenure has begun without some files.  A ``--before`` in this span finds them."""

    files: int
    after: float
    until: float


class _Summary(NamedTuple):
    time: float
    owned_since: float
    lost_files: int


class Choice(NamedTuple):
    number: int
    worker: str
    complete_at: float | None
    files: int
    size: int
    stale: dict[str, str]
    missing: dict[str, str]
    """Like ``stale``, for the files that have no previous entry."""
    losses: list[Loss]
    damage: list[str]
    """The errors from reading the vnode's other manifests."""
    moment: float
    damaged_databases: dict[str, Damage]
    unchecked_databases: int
    pending_checks: int
    """How many databases have changes that their worker had not checked yet."""


def read_states(folder: VnodeFolder) -> Iterator[Manifest | DamagedBackup]:
    """Yield the kept manifests or their damage, newest first, and without the strays."""

    def read(number: int) -> Manifest | DamagedBackup | None:
        try:
            return folder.read_manifest(number)
        except FileNotFoundError:
            return None  # with many states, one is always being pruned
        except DamagedBackup as error:
            return error

    for _ in range(ATTEMPTS):
        # A listing is no snapshot: it can miss both a new manifest, and the one that it replaces.
        numbers = sorted({*folder.list().manifests, *folder.list().manifests}, reverse=True)
        if not numbers:
            return
        if (newest := read(numbers[0])) is not None:
            break
    else:
        raise overtaken()
    yield newest
    for found in folder.store.transfers.map(read, numbers[1:]):
        if found is None:
            continue
        if isinstance(newest, DamagedBackup):
            newest = found
        elif isinstance(found, Manifest) and not newest.follows(found.number, found.time):
            continue
        yield found


def read_newest(folder: VnodeFolder, passes: Sequence[Pass], skips_damaged: bool) -> Manifest:
    """Like :func:`choose`, without reading the earlier states unless they may be needed."""
    if skips_damaged:
        return choose(folder, passes, LAST_INTACT)[0]
    found = next(read_states(folder), _no_manifest(folder))
    if isinstance(found, DamagedBackup):
        raise found
    _check_newest(folder, found, passes)
    return found


def list_states(folder: VnodeFolder, passes: Sequence[Pass]) -> tuple[list[Choice], list[str]]:
    """Return the kept states, oldest first, and the errors of the damaged manifests."""
    states = []
    damage = []
    for found in read_states(folder):
        if isinstance(found, DamagedBackup):
            damage.append(str(found))
        else:
            states.append(_describe(found, passes, [], []))
    return states[::-1], damage[::-1]


def before_argument(moment: float) -> str:
    """Return the ``--before`` that chooses the manifest with this moment."""
    later = datetime.fromtimestamp(moment + 0.75 * TENURE_GAP_SECONDS)
    return later.astimezone().isoformat(timespec="milliseconds")


def describe_damage(
    damaged: Mapping[str, Damage], ring: str, backup: str, vnode: int
) -> Iterator[str]:
    for name, damage in damaged.items():
        advice = "it was already so when it was first backed up"
        if damage.intact_at is not None:
            options = "--vnode", str(vnode), "--before", before_argument(damage.intact_at)
            command = ring_command("restore", ring, backup, "TARGET", *options)
            advice = f"for 30 days, this restores its last good state: {command}"
        yield f"{shown(name)} is damaged on the worker's disk ({damage.detail}); {advice}"


def overtaken() -> BackupError:
    return BackupError("its backup changes faster than it can be read; raise backup_interval")


def too_old(
    backup: BackupFolder, found: float | None, promised: float, has_damage: bool
) -> BackupError:
    """The text must fit in a worker's report, so it has the backup's path only once."""
    reach = "has no complete state" if found is None else f"ends at {local_time(found)}"
    cause = "has a damaged progress file, or is" if has_damage else "is"
    command = ring_command("recover", backup.header.ring, "--from", backup.path)
    return BackupError(
        f"this worker's backup= {cause} an older copy: it {reach}, but the command has promised "
        f"every write from before {local_time(promised)}.  Correct backup=, and restart the "
        f"worker.  Or run `{command}`, which gives up the later writes"
    )


def choose(
    folder: VnodeFolder, passes: Sequence[Pass], before: float | None
) -> tuple[Manifest, Choice]:
    """Return the newest manifest, or the last one from ``before``.

    ``passes`` must have been read first.  Raises BackupError.
    """
    limit = math.inf if before is None else before
    chosen = None
    earliest = None
    earlier: list[_Summary] = []
    damage = []
    for found in read_states(folder):
        if isinstance(found, DamagedBackup):
            if before is None and chosen is None:
                raise found
            damage.append(str(found))
            continue
        earliest = found.moment
        if chosen is None and earliest < limit:
            chosen = found
        if chosen is not None:
            earlier.append(_Summary(found.time, found.owned_since, found.lost_files))
    if earliest is None:
        raise DamagedBackup(damage[0]) if damage else _no_manifest(folder)
    if chosen is None:
        moment = local_time(earliest + 1)
        raise BackupError(f"no state is kept from before that time; the earliest needs {moment}")
    if before is None:
        _check_newest(folder, chosen, passes)
    return chosen, _describe(chosen, passes, _find_losses(earlier[::-1]), damage)


def _no_manifest(folder: VnodeFolder) -> DamagedBackup:
    return DamagedBackup(f"{shown(folder.path)} has no manifest")


def _check_newest(folder: VnodeFolder, manifest: Manifest, passes: Sequence[Pass]) -> None:
    for each in passes:
        # An earlier pass with a higher number is from before the vnode's folder was emptied.
        if each.number > manifest.number and each.began > manifest.time:
            path = folder.manifest_path(each.number)
            raise DamagedBackup(f"the manifest {shown(path)} is missing")


def _find_losses(summaries: Sequence[_Summary]) -> list[Loss]:
    return [
        Loss(later.lost_files, max(last.time, last.owned_since), later.owned_since)
        for last, later in pairwise(summaries)
        if later.lost_files and last.owned_since != later.owned_since
    ]


def _describe(
    manifest: Manifest, passes: Sequence[Pass], losses: list[Loss], damage: list[str]
) -> Choice:
    entries = manifest.entries
    return Choice(
        manifest.number,
        manifest.owner.worker,
        complete_at(manifest, passes),
        len(manifest.files),
        sum(entry.size for entry in entries.values()),
        {name: reason for name, reason in manifest.stale.items() if name in entries},
        {name: reason for name, reason in manifest.stale.items() if name not in entries},
        losses,
        damage,
        manifest.moment,
        manifest.damaged,
        sum(entry.is_unchecked for entry in entries.values()),
        sum(entry.checked_at is not None for entry in entries.values()),
    )
