import shutil
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path

import click

from uring.cli import exit_codes
from uring.cli.exit_codes import Stop
from uring.cli.node_probe import probe_all
from uring.cli.output import show
from uring.cli.parameter_types import UserPath
from uring.cli.progress import progress_bar
from uring.cli.settings import Settings
from uring.cli.with_client import with_settings
from uring.core.diagnosis.cluster_view import Outcome, ProbeResult
from uring.errors import Conflict, NotSupported, Unauthorized, Unavailable, UringError
from uring.raft_node.backup.backup_file import MAGIC, BackupDamaged, Manifest
from uring.raft_node.backup.directory import Draft
from uring.raft_node.store.failures import DirectoryError
from uring.server.recovery import restore as restoring
from uring.utils.system.file_checks import exists, is_file

MIB = 1024 * 1024
RESERVE = 128 * MIB
"""Bytes to leave free on the backup's disk, because a node on the same disk may need them."""


@contextmanager
def file_errors(path: Path) -> Iterator[None]:
    """Convert errors about the file at ``path`` into a one-line message and an exit code."""
    try:
        yield
    except (BackupDamaged, DirectoryError, OSError, ValueError) as problem:
        raise Stop(exit_codes.FAILED, f"{path}: {problem}") from None


@click.command()
@click.argument("file", type=UserPath(dir_okay=False, path_type=Path))
@click.option("--force", is_flag=True, help="Replace FILE regardless of its content.")
@with_settings
def backup(settings: Settings, file: Path, force: bool) -> None:
    """Back up the running cluster to FILE.

    Members are tried in turn, the most up-to-date first, until one delivers a complete backup.  An
    existing FILE is never replaced by an older backup or another cluster's backup, so scheduled
    jobs can safely reuse FILE.

    The command fails if it would leave less than 128 MiB free, because a node may be using the same
    disk.
    """
    with file_errors(file):
        target = file.resolve()
        before = None if force else _existing(target)
        members, refusals = by_progress(probe_all(settings, settings.nodes, brief=True))
        for endpoint in members:
            draft = Draft.beside(target)
            try:
                node = settings.blocking_client(endpoint, retry=False)
                with node, progress_bar("receiving", None, "bytes") as advance:
                    node.backup(draft.file, size_counter(draft, advance))
                manifest = draft.verified()
                _check(manifest, before)
                draft.keep_as(target)
            except (UringError, BackupDamaged) as problem:
                refusals[endpoint] = problem
            else:
                revision = manifest.revision
                index = manifest.index
                text = f"{file}: {file.stat().st_size} bytes, revision {revision}, index {index}"
                show(settings, {"file": str(file), "revision": revision, "index": index}, text)
                return
            finally:
                draft.discard()
    reasons = "; ".join(f"{endpoint}: {problem}" for endpoint, problem in refusals.items())
    codes = {exit_codes.code_of(each) for each in refusals.values() if isinstance(each, UringError)}
    code = min(codes & {exit_codes.CONFLICT, exit_codes.UNAVAILABLE}, default=exit_codes.FAILED)
    raise Stop(code, f"{file} was not written: {reasons}")


def by_progress(results: Sequence[ProbeResult]) -> tuple[list[str], dict[str, Exception]]:
    """Return member addresses, most up-to-date first, and an error for each unusable address."""
    members = [each for each in results if each.own.get("member")]
    members.sort(key=lambda each: -int(each.status["applied_index"]))
    refusals: dict[str, Exception] = {}
    for each in results:
        if not each.answered:
            is_refused = each.outcome == Outcome.UNAUTHORIZED
            refusals[each.address] = (Unauthorized if is_refused else Unavailable)(each.detail)
        elif each.status.get("engine"):
            refusals[each.address] = NotSupported(
                "the data is in etcd; back it up with etcdctl snapshot save FILE"
            )
        elif each not in members:
            refusals[each.address] = Unavailable(f"node {each.id} is not a member of a cluster")
    return [each.address for each in members], refusals


def _existing(path: Path) -> Manifest | None:
    """Return the manifest of the backup at ``path``, or None if it is missing or damaged.

    Raises UsageError if the file exists but is not a backup.
    """
    if not exists(path):
        return None
    if is_file(path):
        with path.open("rb") as file:
            head = file.read(len(MAGIC))
        if MAGIC.startswith(head):
            try:
                return restoring.check(path)
            except BackupDamaged:
                return None
    raise click.UsageError(f"{path} exists and is not a backup; name another file, or use --force")


def _check(manifest: Manifest, before: Manifest | None) -> None:
    """Raise UringError unless the new backup may replace the existing one, ``before``."""
    if not manifest.cluster:
        raise Unavailable("the node belongs to no cluster")
    if before is not None and manifest.cluster != before.cluster:
        raise Conflict(
            f"the file has a backup of cluster {before.cluster}, and this is {manifest.cluster}; "
            "name another file, or use --force"
        )
    if before is not None and manifest.index < before.index:
        raise Conflict(
            f"the file has a newer backup, up to entry {before.index}, and this ends at "
            f"{manifest.index}; name another file, or use --force"
        )


def size_counter(draft: Draft, advance: Callable[[int], None]) -> Callable[[int], None]:
    """Return a progress callback that checks the free disk space, then calls ``advance``.

    The callback raises OSError if the draft's disk is nearly full.
    """

    def add(size: int) -> None:
        if shutil.disk_usage(draft.path.parent).free < RESERVE:
            raise OSError(f"less than {RESERVE // MIB} MiB are free; use another disk")
        draft.write_back()
        advance(size)

    return add
