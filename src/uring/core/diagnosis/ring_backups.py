"""Findings about the backups that a named ring's workers make of their files."""

from collections import Counter
from collections.abc import Iterator, Mapping
from typing import Any

from uring.core.diagnosis.findings import Finding, Kind
from uring.core.recipes.problems import ring_worker_subject
from uring.core.recipes.worker_reports import describe_locking

GUIDE = "docs/guides/ring-backup.md"
CAUSES = "docs/guides/ring-backup.md#when-the-doctor-fails"
DAMAGED_BACKUP = "docs/operations/recover-ring.md#if-the-backup-is-damaged"
_DAMAGED_DATABASE = "docs/operations/recover-ring.md#if-a-database-is-damaged"
_COPIES = "docs/operations/recover-ring.md#if-a-disk-was-copied"
NAMES_MAX = 5
_TOO_SLOW = (
    "it names no cause, so a round may take too long, its report may not reach the cluster, or "
    "its clock may be behind"
)


def check_backups(ring: Mapping[str, Any]) -> Iterator[Finding]:
    for worker, (text, evidence, *advice) in find_failing_backups(ring).items():
        subject = ring_worker_subject(ring["name"], worker)
        yield Finding(Kind.FAILING_BACKUPS, subject, text, [evidence], advice)


def backup_notices(ring: Mapping[str, Any]) -> Iterator[Finding]:
    yield from _unprotected_files(ring)
    for worker in ring["workers"]:
        backup = worker.get("backup") or {}
        name = ring_worker_subject(ring["name"], worker["name"])
        if notice := backup.get("notice"):
            text = f"the worker {notice}"
            yield Finding(Kind.NOTICE, f"the disk of {name}", text, next=[f"see {_COPIES}"])
        if locked := backup.get("locked"):
            # The doctor shows one notice for each subject, and the worker's router may have one.
            subject = f"the backup of {name}"
            text = f"the worker {describe_locking(locked)}"
            yield Finding(Kind.NOTICE, subject, text, next=[f"see {GUIDE}#sqlite-databases"])


def _unprotected_files(ring: Mapping[str, Any]) -> Iterator[Finding]:
    backups = {each["name"]: each["backup"] for each in ring["workers"] if each.get("backup")}
    if backups:  # the doctor then reports an error for a worker without one
        names = [name for name, backup in backups.items() if backup.get("local")]
        text = "they are on the same file system as their backup, so a lost disk loses both"
        advice = f"move the backup to a bucket, or a shared mount; see {GUIDE}#move-the-backup"
    else:
        names = [each["name"] for each in ring["workers"] if each["lacks_backup"]]
        text = "they have no backup, so a lost disk loses them"
        advice = f"pass backup= to the FolderStorage; see {GUIDE}#back-up"
    if names:
        workers = f"workers: {', '.join(names[:NAMES_MAX])}{', ...' * (len(names) > NAMES_MAX)}"
        subject = f"the files of the ring {ring['name']!r}"
        yield Finding(Kind.NOTICE, subject, text, [workers], [advice])


def find_failing_backups(ring: Mapping[str, Any]) -> dict[str, tuple[str, ...]]:
    """Return the text, the evidence and the advice for each worker whose backup is failing."""
    running = [each for each in ring["workers"] if each["alive"]]
    backups = {each["name"]: each["backup"] for each in running if each.get("backup")}
    if not backups:
        return {}
    # A copy has the same ID, so only the bucket shows a worker that has missed the backup's move.
    places = {name: (it["id"], it.get("bucket", "")) for name, it in backups.items() if it["id"]}
    counts = Counter(places.values())
    usual = max(counts, key=counts.__getitem__, default=None)
    failing: dict[str, tuple[str, ...]] = {}
    for name in (each["name"] for each in running):
        backup = backups.get(name)
        if backup is None:
            if not ring["unchecked"]:
                failing[name] = _without_backup(next(iter(backups)))
        elif conflict := backup.get("conflict"):
            failing[name] = _conflicting(conflict)
        elif backup["failing"]:
            failing[name] = _overdue(backup)
        elif places.get(name, usual) != usual:
            peer = next(it for it, place in places.items() if place == usual)
            failing[name] = _separate(peer)
        elif backup.get("damage"):
            failing[name] = _damaged(backup)
        elif backup.get("unprunable"):
            failing[name] = _unprunable(backup)
    return failing


def _without_backup(peer: str) -> tuple[str, str, str]:
    return (
        f"reports no backup, although the worker {peer!r} makes one",
        "the writes to its vnodes are lost with its disk",
        "pass the same backup= to its FolderStorage, and restart it",
    )


def _conflicting(conflict: Mapping[str, Any]) -> tuple[str, ...]:
    return (
        f"has no current backup: {conflict['text']}",
        "a copy has the same IDs as its original, so only their sequence numbers differ",
        *conflict["steps"],
        f"see {_COPIES}",
    )


def _overdue(backup: Mapping[str, Any]) -> tuple[str, str, str]:
    text = "has no known backup of some vnodes"
    if backup["age"] is not None:
        text = f"has a backup that is {backup['age']:,.0f} s old"
    advice = "fix the cause, and the worker continues by itself"
    if not backup["cause"]:
        advice = "check again in a few minutes, because it may be catching up after a start or load"
    return (
        f"{text}: {backup['cause'] or _TOO_SLOW}",
        backup.get("damage") or f"its backup_interval is {backup['interval']:g} s",
        f"{advice}; see {CAUSES}",
    )


def _damaged(backup: Mapping[str, Any]) -> tuple[str, str, str]:
    return (
        f"has a damaged database: {backup['damage']}",
        "the newest backup has the same damage; uring ring restore --check lists all such files",
        f"restore, repair or delete the database; see {_DAMAGED_DATABASE}",
    )


def _unprunable(backup: Mapping[str, Any]) -> tuple[str, str, str]:
    return (
        f"cannot delete earlier states from its backup: {backup['unprunable']}",
        "the backup is current, but it keeps growing, and deleted data stays in it",
        f"fix the cause, and the worker continues by itself; see {CAUSES}",
    )


def _separate(peer: str) -> tuple[str, str, str]:
    return (
        f"writes to another backup than the worker {peer!r}",
        "a restore from either one would miss vnodes, or return old data",
        f"give all workers the same folder or bucket; see {CAUSES}",
    )
