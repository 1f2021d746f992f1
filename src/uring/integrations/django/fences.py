"""The rules of the table of tokens and runs.

A row proves only that a token is not older than the last committed one.  If there is no such
proof, because the row was deleted or has the token of an earlier cluster, the cluster is asked
while the row is locked.  So no deletion lets a stale holder in, and a new cluster works at once.
"""

from __future__ import annotations

import hashlib
from contextlib import suppress
from datetime import UTC, date, datetime, timedelta
from typing import TYPE_CHECKING
from urllib.parse import quote_from_bytes, unquote

from django.db import transaction
from django.db.models import Exists, OuterRef, QuerySet

from uring.client.errors import RETRY_SECONDS, is_transient
from uring.client.fencing import LockLost
from uring.client.values import key_bytes
from uring.errors import UringError
from uring.integrations.django.configuration import keep_days
from uring.integrations.django.lazy_client import client
from uring.integrations.django.models import Fence
from uring.integrations.django.row_locks import RowBusy, atomic_with_row

if TYPE_CHECKING:
    from uring.client.sync import Lock, Run

DELETED_AT_ONCE = 100
"""Each new row deletes up to so many old ones of its kind, so no process has to clean up."""
CLEAN_UP_SECONDS = 0.05
"""The longest wait for an old row that is in use again."""


def check_token(lock: Lock, using: str) -> None:
    """Lock the row of ``lock``, and store its token.  Raises LockLost for a stale holder."""
    row = _new_row(Fence.LOCK, lock.name, "", lock.token)
    rows = Fence.objects.using(using)
    not_newer = rows.filter(digest=row.digest, run="", token__lte=row.token)
    is_proven = not_newer.update(token=row.token, used=row.used)
    if not is_proven:
        rows.bulk_create(
            [row],
            update_conflicts=True,
            unique_fields=["digest", "run"],
            update_fields=["token", "used"],
        )
        confirm(lock)
        _clean_up_later([Fence.LOCK], using)
    require_held(lock)


def record_run(run: Run, key: str, using: str) -> None:
    """Insert the row of ``run``.  Raises IntegrityError if an earlier attempt has committed it.

    This waits for an attempt whose transaction is still open.
    """
    _new_row(Fence.RUN, key, run.id, run.token).save(using=using)
    _clean_up_later([Fence.RUN, Fence.HOOKS], using)


def row_of_run(run: Run, key: str, using: str) -> QuerySet[Fence]:
    """Return the query for the row that :func:`record_run` inserts."""
    return Fence.objects.using(using).filter(digest=_digest(Fence.RUN, key), run=run.id)


def require_held(holder: Lock | Run) -> None:
    """Raise LockLost if this process knows that ``holder`` may have a successor."""
    if not holder.is_held:
        raise LockLost(f"{holder.title} is lost, and its transaction is rolled back")


def confirm(holder: Lock | Run) -> None:
    """Raise LockLost unless the cluster confirms ``holder`` before its lease ends."""
    while True:
        require_held(holder)
        try:
            holder.txn()
        except LockLost:
            raise
        except UringError as error:
            if not is_transient(error):
                raise
            holder.wait_lost(RETRY_SECONDS)
        else:
            return


def _new_row(kind: str, key: str, run: str, token: int) -> Fence:
    digest = _digest(kind, key)
    return Fence(kind=kind, key=_quoted(key), digest=digest, run=run, token=token, used=_today())


def _digest(kind: str, key: str) -> str:
    return hashlib.sha256(key_bytes(f"{kind} {key}")).hexdigest()


def _quoted(key: str) -> str:
    """A key can have any bytes, and a column of text cannot."""
    return quote_from_bytes(key_bytes(key), safe="/ :@")


def _today() -> date:
    return datetime.now(UTC).date()


# -- old rows ------------------------------------------------------------------------------------


def _clean_up_later(kinds: list[str], using: str) -> None:
    """Delete old rows after the commit, so that the transaction locks no rows of other names."""
    oldest_kept = _today() - timedelta(keep_days())
    old = Fence.objects.using(using).filter(kind__in=kinds, used__lt=oldest_kept)

    def clean_up() -> None:
        with suppress(RowBusy, UringError):  # the next new row tries again
            _clean_up(old, using)

    if old.exists():
        transaction.on_commit(clean_up, using, robust=True)


def _clean_up(old: QuerySet[Fence], using: str) -> None:
    newer = Fence.objects.filter(digest=OuterRef("digest"), pk__gt=OuterRef("pk"))
    found = list(old.values_list("pk", "run", "key", Exists(newer))[:DELETED_AT_ONCE])
    # The last run of a schedule or timer may have been interrupted, and wait for its repetition.
    needed = {pk for pk, run, key, has_newer in found if run and not has_newer and _exists(key)}

    def change() -> None:
        old.filter(pk__in=needed).update(used=_today())
        old.filter(pk__in={pk for pk, *_ in found} - needed).delete()

    with atomic_with_row(using, CLEAN_UP_SECONDS, change):
        pass


def _exists(quoted_key: str) -> bool:
    return client.look(unquote(quoted_key, errors="surrogateescape")) is not None
