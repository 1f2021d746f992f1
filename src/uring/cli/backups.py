"""The commands ``uring backup`` and ``uring restore``."""

from __future__ import annotations

import shutil
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path

import click

from uring.cli import exit_codes
from uring.cli.doctor.probe import probe_all
from uring.cli.exit_codes import Stop
from uring.cli.output import fields, local_time, show, show_text
from uring.cli.parameters import UserPath
from uring.cli.progress import progress_bar, warn
from uring.cli.settings import Settings
from uring.cli.with_client import with_client
from uring.client.sync import Client
from uring.diagnosis.cluster_view import Outcome, ProbeResult
from uring.errors import Conflict, NotSupported, Unauthorized, Unavailable, UringError
from uring.inputs.addresses import without_scheme
from uring.node.backup.backup_file import MAGIC, BackupDamaged, Manifest
from uring.node.backup.contents import Contents, find_fuller, read_contents
from uring.node.backup.directory import Draft
from uring.server import restore as restoring
from uring.store.failures import DirectoryError

MIB = 1024 * 1024
RESERVE = 128 * MIB
"""Space that remains free on the disk, because a node that uses the same disk needs it."""
CLOCK_SECONDS = 5.0
"""The difference between the clocks of two machines that is not worth a warning."""
WRONG_CLOCK = (
    "By the clock of this machine, the backup is from the future.  Fencing tokens are taken from "
    "this clock, and may be smaller than those after an earlier restore: correct the clock, empty "
    "the data directory, and restore again."
)


@contextmanager
def _file_errors(path: Path) -> Iterator[None]:
    """Turn problems with the file at ``path`` into one line and an exit code."""
    try:
        yield
    except (BackupDamaged, DirectoryError, OSError, ValueError) as problem:
        raise Stop(exit_codes.FAILED, f"{path}: {problem}") from None


@click.command()
@click.argument("file", type=UserPath(dir_okay=False, path_type=Path))
@click.option("--force", is_flag=True, help="Replace FILE regardless of its content.")
@with_client
def backup(client: Client, settings: Settings, file: Path, force: bool) -> None:
    """Write the whole state of the cluster to FILE, while the cluster keeps running.

    The members are asked one after the other, the most up-to-date first, until one gives a whole
    backup.  An existing FILE is replaced only by a backup of the same cluster that is at least as
    new, so a regular job can always write to the same FILE.
    """
    with _file_errors(file):
        target = file.resolve()
        before = None if force else _existing(target)
        members, refusals = by_progress(probe_all(settings, settings.nodes, brief=True))
        for endpoint in members:
            draft = Draft.beside(target)
            try:
                node = settings.blocking_client(endpoint, retry=False)
                with node, progress_bar("receiving", None, "bytes") as advance:
                    node.backup(draft.file, size_counter(target.parent, advance))
                manifest = draft.verified()
                _check(manifest, before)
                draft.keep_as(target)
            except (UringError, BackupDamaged) as problem:
                refusals[endpoint] = problem
            else:
                revision, index = manifest.revision, manifest.index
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
    """Return the addresses of members, the most up-to-date first, and why others are left out."""
    members = [each for each in results if each.own.get("member")]
    members.sort(key=lambda each: -int(each.status["applied_index"]))
    refusals: dict[str, Exception] = {}
    for each in results:
        if not each.answered:
            is_refused = each.outcome == Outcome.UNAUTHORIZED
            refusals[each.address] = (Unauthorized if is_refused else Unavailable)(each.detail)
        elif each.status.get("engine"):
            refusals[each.address] = NotSupported("the data is in etcd: etcdctl snapshot save FILE")
        elif each not in members:
            refusals[each.address] = Unavailable(f"node {each.id} is not a member of a cluster")
    return [each.address for each in members], refusals


def _existing(path: Path) -> Manifest | None:
    """Return the manifest of the backup at ``path``; None if there is none, or if it is damaged.

    Raises UsageError if the file is something else.
    """
    if not path.exists():
        return None
    if path.is_file():
        with path.open("rb") as file:
            head = file.read(len(MAGIC))
        if MAGIC.startswith(head):
            try:
                return restoring.check(path)
            except BackupDamaged:
                return None
    raise click.UsageError(f"{path} exists and is not a backup; name another file, or use --force")


def _check(manifest: Manifest, before: Manifest | None) -> None:
    """Raise UringError if a backup must not replace the earlier one."""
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


def size_counter(
    directory: Path, advance: Callable[[int], None] = lambda size: None
) -> Callable[[int], None]:
    """Return a function that passes on sizes, and raises OSError if the disk is nearly full."""

    def add(size: int) -> None:
        if shutil.disk_usage(directory).free < RESERVE:
            raise OSError(f"less than {RESERVE // MIB} MiB are free; use another disk")
        advance(size)

    return add


@click.command()
@click.argument("file", type=UserPath(exists=True, dir_okay=False, path_type=Path))
@click.option("--id", "node_id", type=click.IntRange(1, 2**63 - 1), help="ID of the new node.")
@click.option("--advertise", metavar="HOST:PORT", help="Address of the new node.")
@click.option(
    "--data-dir",
    type=UserPath(path_type=Path),
    help="A new or empty directory.  [default: raft-leveldb-<id>]",
)
@click.option("--check", is_flag=True, help="Only check that the backup is complete and undamaged.")
@click.pass_obj
def restore(
    settings: Settings,
    file: Path,
    node_id: int | None,
    advertise: str | None,
    data_dir: Path | None,
    check: bool,
) -> None:
    """Create the data of a new cluster, with one node, from the backup FILE.

    It first shows the backup's cluster, time and number of keys, and warns if another backup in the
    same directory is much fuller.  With --check, it does only that.
    """
    with _file_errors(file):
        if check:
            contents = _preview(settings, file)
            manifest, done = contents.manifest, f"{file}: complete; cluster"
            keys: int | None = contents.keys
        elif node_id is None or advertise is None:
            raise click.UsageError("name the new node: --id 1 --advertise HOST:PORT")
        else:
            directory = data_dir or Path(f"raft-leveldb-{node_id}")
            address = without_scheme(advertise)
            # A pipe can be read only once.
            keys = _preview(settings, file).keys if file.is_file() else None
            with progress_bar("restoring", file.stat().st_size, "bytes") as progress:
                manifest = restoring.restore_file(file, directory, node_id, address, progress)
            if time.time() < manifest.taken - CLOCK_SECONDS:
                click.echo(WRONG_CLOCK, err=True)
            done = f"{directory}: restored from a backup of cluster"
    result = {"file": str(file), **fields(manifest, "cluster", "revision", "taken"), "keys": keys}
    show(settings, result, f"{done} {manifest.cluster}, revision {manifest.revision}")


def _preview(settings: Settings, file: Path) -> Contents:
    """Verify a backup, show what it contains, and warn if it is probably the wrong one."""
    with progress_bar("checking", file.stat().st_size, "bytes") as progress:
        contents = read_contents(file, progress)
    if not settings.json:
        show_text(_describe(contents))
    if fuller := find_fuller(contents):
        warn(
            f"this backup {'has far fewer keys than' if contents.keys else 'is empty, unlike'} "
            f"{_describe(fuller)}.  A node that loses its disk can found a new cluster, and back "
            "that up.  If you need those keys, restore that file into an empty directory instead."
        )
    return contents


def _describe(contents: Contents) -> str:
    manifest, keys = contents.manifest, f"{contents.keys:,} key{'' if contents.keys == 1 else 's'}"
    return (
        f"{contents.path}: {keys} of cluster {manifest.cluster[:8]}, backed up by node "
        f"{manifest.node} at {local_time(manifest.taken)}"
    )
