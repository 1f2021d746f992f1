"""Chooses the vnodes, and restores, checks or lists them."""

import os
import time
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path

from uring.cli import exit_codes
from uring.cli.exit_codes import Stop
from uring.cli.progress import progress_bar, warn
from uring.cli.rings.restore.output import (
    Selection,
    describe_damaged_databases,
    describe_deletion,
    describe_excess_age,
    describe_gaps,
    show_outcome,
    show_states,
    stop_for_faults,
)
from uring.cli.rings.restore.target import BadTarget, filling
from uring.cli.settings import Settings
from uring.client.internal import ring_state_of
from uring.client.named_rings.errors import BackupError, BucketError
from uring.client.ring_files.backups.shared.options import overlap
from uring.client.ring_files.backups.shared.restoring import Choice, Reader
from uring.core.recipes.rings.state import RingState
from uring.core.recipes.worker_reports import overdue_seconds
from uring.errors import NotFound


class _VnodeFailed(Exception):
    """Its argument has the faults, by vnode."""


@contextmanager
def explained() -> Iterator[None]:
    try:
        yield
    except BadTarget as error:
        raise Stop(exit_codes.CONFLICT, str(error)) from error
    except BackupError as error:
        raise Stop(exit_codes.FAILED, str(error)) from error


@contextmanager
def _naming(target: Path) -> Iterator[None]:
    try:
        yield
    except OSError as error:
        raise BackupError(f"nothing was restored to {target}: {error}") from error


def restore_backup(
    settings: Settings, selection: Selection, target: Path, skips_damaged: bool
) -> None:
    with explained():
        reader = Reader(selection.backup, selection.ring, selection.before, selection.states)
        is_folder = not reader.backup.store.is_remote
        if is_folder and overlap(os.path.realpath(selection.backup), str(target)):
            raise BadTarget("the target and the backup must not contain each other")
        vnodes = _select(settings, selection, reader)
        with _naming(target), filling(target) as root:
            choices, faults = choose_all(reader, vnodes)
            if faults:
                stop_for_faults(faults, "nothing was restored")

            def restore(vnode: int) -> Choice:
                try:
                    return reader.restore(vnode, root, skips_damaged)
                except BackupError as error:
                    raise _VnodeFailed({vnode: [str(error)]}) from None

            try:
                with _showing_progress("restoring", reader, choices):
                    choices = reader.for_each(restore, vnodes)
            except _VnodeFailed as failure:
                stop_for_faults(failure.args[0], "nothing was restored")
            reader.write_record(root, vnodes)
    show_outcome(settings, selection, choices, reader.damaged_progress, target)


def check_backup(settings: Settings, selection: Selection, max_age: float | None) -> None:
    with explained():
        reader = Reader(selection.backup, selection.ring, selection.before, selection.states)
        choices, faults = choose_all(reader, _select(settings, selection, reader))
    # Measure the age first, because reading a large backup can take longer than the limit.
    began = time.time()
    too_old = "" if max_age is None else describe_excess_age(choices, max_age, began)

    def check(vnode: int) -> tuple[Choice, list[str]]:
        try:
            return reader.check(vnode)
        except BucketError:
            raise
        except BackupError as error:
            return choices[vnode], [str(error)]

    with explained(), _showing_progress("checking", reader, choices):
        results = reader.for_each(check, choices)
    for vnode, (choice, damage) in results.items():
        choices[vnode] = choice
        damage += _find_lasting_gaps(choice, began - overdue_seconds(reader.interval))
        damage += describe_damaged_databases(selection, vnode, choice)
        if damage:
            faults[vnode] = damage
    if faults:
        if too_old:
            warn(too_old)
        way_out = describe_deletion(reader.damaged_states, reader.backup.store.is_remote)
        stop_for_faults(faults, "the backup has failed the check", way_out)
    if too_old:
        raise Stop(exit_codes.FAILED, too_old)
    show_outcome(settings, selection, choices, reader.damaged_progress, None)


def list_backup(settings: Settings, selection: Selection) -> None:
    before = selection.before
    states: list[tuple[int, Choice]] = []
    with explained():
        reader = Reader(selection.backup, selection.ring, before)
        vnodes = _select(settings, selection, reader)
        for vnode, (found, damage) in reader.for_each(reader.list_states, vnodes).items():
            states += ((vnode, it) for it in found if before is None or it.moment < before)
            for text in damage:
                warn(text)
    show_states(settings, states)


def _find_lasting_gaps(choice: Choice, overdue_before: float) -> list[str]:
    """A busy file can miss a pass now and then, which must not fail a regular check."""
    complete_at = choice.complete_at
    if complete_at is not None and complete_at >= overdue_before:
        return []
    return list(describe_gaps(choice))


def choose_all(reader: Reader, vnodes: list[int]) -> tuple[dict[int, Choice], dict[int, list[str]]]:
    """Read the manifests first, so that a hopeless restore fails early, and names every vnode."""

    def choose(vnode: int) -> Choice | str:
        try:
            return reader.choose(vnode)[1]
        except BucketError:
            raise
        except BackupError as error:
            return str(error)

    results = reader.for_each(choose, vnodes).items()
    choices = {vnode: each for vnode, each in results if isinstance(each, Choice)}
    faults = {vnode: [each] for vnode, each in results if isinstance(each, str)}
    return choices, faults


@contextmanager
def _showing_progress(label: str, reader: Reader, choices: Mapping[int, Choice]) -> Iterator[None]:
    size = sum(each.size for each in choices.values())
    with progress_bar(label, size, "bytes") as reader.on_progress:
        yield


def _select(settings: Settings, selection: Selection, reader: Reader) -> list[int]:
    size = reader.backup.header.size
    if selection.worker is not None:
        return _vnodes_of(selection.worker, _read_ring(settings, selection.ring), reader)
    if selection.vnodes and selection.vnodes[-1] >= size:
        raise Stop(exit_codes.BAD_USE, f"the ring's vnodes are numbered from 0 to {size - 1}")
    return selection.vnodes or list(range(size))


def _read_ring(settings: Settings, name: str) -> RingState:
    with settings.blocking_client() as client:
        try:
            return ring_state_of(client.ring(name))
        except NotFound:
            raise NotFound(
                f"the cluster has no ring {name!r}.  If it has lost the ring, start the workers "
                "that still have their disks.  If none has, restore all vnodes, without --worker"
            ) from None


def _vnodes_of(worker: str, state: RingState, reader: Reader) -> list[int]:
    header = reader.backup.header
    if header.size != len(state.vnodes) or not header.lineages & state.lineages:
        raise BackupError(
            f"this is the backup of another ring named {state.name!r}; check BACKUP and the "
            "cluster.  To adopt its files in a new ring, restore all vnodes, without --worker"
        )
    if worker not in state.members:
        raise Stop(
            exit_codes.NOT_FOUND,
            f"the ring has no worker {worker!r}, only: {', '.join(state.members) or 'none'}.  If "
            "it was abandoned, --check shows how to get its files back",
        )
    slot = state.members[worker].slot
    vnodes = []
    for number, vnode in enumerate(state.vnodes):
        if vnode.phase == "suspended":  # the cluster may have forgotten the vnode's last move
            is_own = vnode.last_owner == slot or _writer_of(reader, number) == worker
        else:  # a new vnode has not been served yet, so it need not have a backup
            has_backup = vnode.phase != "new" or _writer_of(reader, number) is not None
            is_own = vnode.owner == slot and has_backup
        if is_own:
            vnodes.append(number)
    if not vnodes:
        raise Stop(exit_codes.CONFLICT, f"the worker {worker!r} has no vnodes to restore")
    return vnodes


def _writer_of(reader: Reader, vnode: int) -> str | None:
    choice = choose_all(reader, [vnode])[0].get(vnode)
    return None if choice is None else choice.worker
