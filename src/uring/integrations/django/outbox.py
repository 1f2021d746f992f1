"""Decides whether a timer or item change goes through an outbox or directly to the cluster."""

from collections.abc import Callable, Sequence
from functools import cache, partial
from typing import NamedTuple

from attrs import evolve
from django.apps import apps
from django.core.exceptions import ImproperlyConfigured
from django.db import DEFAULT_DB_ALIAS, connections
from django.db.backends.base.base import BaseDatabaseWrapper
from django.db.transaction import TransactionManagementError

from uring.errors import Unavailable
from uring.integrations.django.backend import DjangoBackend, DjangoConnection, check_alias, log
from uring.integrations.django.commit_hooks import (
    change_on_commit,
    is_in_real_transaction,
    open_transactions,
    own_transactions,
    relay_on_commit,
    uncommitted_digests,
)
from uring.integrations.django.databases import (
    is_routed,
    is_supported,
    outbox_databases,
)
from uring.integrations.django.lazy_client import context
from uring.integrations.django.lent_connections import (
    NoAnswer,
    call_in_thread,
    outside_transaction,
    with_reconnect,
)
from uring.integrations.private_parts import IN_ATOMIC_BLOCK
from uring.integrations.sql.item_backend import set_title
from uring.integrations.sql.outbox import (
    OpenTransaction,
    Outbox,
    outbox_of,
    sets_by_digest,
)
from uring.integrations.sql.outbox_table import Row
from uring.integrations.sql.table_access import Access

ANSWER_SECONDS_MIN = 2.0
"""The minimum timeout for checking a database that may have an outbox.

The client's timeout is used instead if it is longer.
"""
UNUSED_SECONDS = 0.5
"""The timeout for checking a database that had no outbox when it was last checked."""
_has_outbox: dict[Outbox, bool] = {}
"""Whether each outbox was usable when this process last checked it."""


def _outbox_of(set_name: str, alias: str) -> Outbox:
    return outbox_of(DjangoBackend(alias), set_name)


class Target(NamedTuple):
    """A set's arguments ``using`` and ``outbox``."""

    using: str | None
    uses_outbox: bool


def change_set[T](
    set_name: str, target: Target, rows: Sequence[Row], change: Callable[[], T]
) -> T | None:
    """Write ``rows`` to the outbox if a transaction is open, or else return ``change()``.

    ``change`` is a function that makes the same changes directly in the cluster.
    """
    using = target.using
    if using is not None:
        check_alias(using)
    directly = partial(_change_directly, set_name, using, rows, change)
    waiting = open_transactions()
    if not waiting:
        return directly()
    if not all(IN_ATOMIC_BLOCK.get(each) for each in waiting):
        raise TransactionManagementError("without autocommit, make changes in an atomic block")
    if target.uses_outbox:
        chosen = waiting[0] if using is None else connections[using]
        _check_choice(set_name, using)
        outbox = _outbox_of(set_name, chosen.alias)
        connection = DjangoConnection(chosen.alias)
        is_usable = IN_ATOMIC_BLOCK.get(chosen) and is_supported(chosen)
        if is_usable and _write(chosen, outbox, connection, rows):
            return None
        # Inside only a TestCase's transaction, the same call needs no outbox in production.
        if own_transactions():
            raise ImproperlyConfigured(_refusal(set_name, _why_unusable(chosen)))
    change_on_commit(waiting, partial(directly, is_committed=True))
    return None


def _check_choice(set_name: str, using: str | None) -> None:
    """Refuse to guess a transaction, which could commit the change while another rolls back."""
    aliases = [each.alias for each in own_transactions()]
    if using is None and len(aliases) > 1:
        choices = " or ".join(f"using={alias!r}" for alias in aliases)
        reason = f"several databases have open transactions; choose one with {choices}"
    elif using is not None and aliases and using not in aliases:
        reason = (
            f"the database {using!r} has no open transaction, but {aliases[0]!r} has; use "
            f"transaction.atomic({using!r}), or pass using={aliases[0]!r}"
        )
    else:
        return
    raise TransactionManagementError(_refusal(set_name, reason))


def _why_unusable(chosen: BaseDatabaseWrapper) -> str:
    alias = chosen.alias
    if not is_supported(chosen):
        return "the outbox needs PostgreSQL, or SQLite 3.35 or later"
    migrate = f"run manage.py migrate uring --database {alias}"
    if not apps.is_installed(__package__):
        return f'add "uring.integrations.django" to INSTALLED_APPS, and {migrate}'
    if not is_routed(alias, "Outbox"):
        return f"let your database routers migrate the app uring in {alias!r}, and {migrate}"
    return (
        f"the database {alias!r} has no writable outbox table; {migrate}.  A migration that makes "
        'this change needs ("uring", "0003_item_outbox") in its dependencies'
    )


def _refusal(set_name: str, reason: str) -> str:
    return (
        f"a change to {set_title(set_name)} cannot commit with this transaction: {reason}.  With "
        "outbox=False, it is sent after the commit instead, and can be lost"
    )


def _write(
    chosen: BaseDatabaseWrapper, outbox: Outbox, connection: DjangoConnection, rows: Sequence[Row]
) -> bool:
    if not outbox.add(connection, rows):
        return False
    _has_outbox[outbox] = True
    relay_on_commit(chosen, outbox, sets_by_digest(rows))
    return True


def _change_directly[T](
    set_name: str,
    using: str | None,
    rows: Sequence[Row],
    change: Callable[[], T],
    is_committed: bool = False,
) -> T:

    def supersede(outbox: Outbox, access: Access) -> None:
        outbox.supersede(set_name, rows, access)

    for alias in outbox_databases(using):
        call_with_access(set_name, alias, _outbox_of(set_name, alias), supersede, is_committed)
    return change()


def outbox_of_caller(set_name: str, alias: str) -> Outbox:
    """Return a database's outbox, along with any transaction that this thread has open there."""
    outbox = _outbox_of(set_name, alias)
    chosen = connections[alias]
    changed = uncommitted_digests(chosen, outbox)
    is_real = is_in_real_transaction(chosen)
    if not is_real and not changed:
        return outbox
    return evolve(outbox, caller=OpenTransaction(DjangoConnection(alias), changed, not is_real))


def call_with_access[T](
    set_name: str,
    alias: str,
    outbox: Outbox,
    function: Callable[[Outbox, Access], T],
    is_committed: bool = False,
) -> T | None:
    """Call ``function`` where it sees only committed rows, unless the outbox should be ignored.

    For ``is_committed``, see :func:`_access`.
    """

    def call() -> T | None:
        access = _access(set_name, alias, is_committed)
        return None if access is None else call_in_thread(alias, partial(function, outbox, access))

    return outside_transaction(alias, call)


def _access(set_name: str, alias: str, is_committed: bool) -> Access | None:
    """Return the level of access to a database's outbox, or None if the outbox should be ignored.

    Raises Unavailable if the database does not respond and may have an outbox.  If the caller's
    transaction has already committed (``is_committed``), logs a warning and returns None instead.
    """
    outbox = _outbox_of(set_name, alias)
    may_have_outbox = _has_outbox.get(outbox, True)
    seconds = max(context.timeout, ANSWER_SECONDS_MIN) if may_have_outbox else UNUSED_SECONDS
    try:
        # Until the outbox is known, avoid the pool, in which a stopped replica would only hang.
        read = partial(with_reconnect, alias, outbox.access)
        access = call_in_thread(alias, read, seconds, avoids_pool=outbox not in _has_outbox)
    # Also catch the error that Django raises when a test is not allowed to use the database.
    except Exception as error:
        if isinstance(error, NoAnswer) and not may_have_outbox:
            return None
        # Raise only before the commit.  After it, raising would lose the change, so warn instead.
        if isinstance(error, NoAnswer) and not is_committed:
            raise Unavailable(
                f"the database {alias!r} does not answer, and its outbox may have an earlier "
                "change; if uring does not use it, name the right one with using="
            ) from None
        _warn_once(
            f"{set_title(set_name)} are being changed without checking the outbox of the "
            f"database {alias!r}, which cannot be read: {type(error).__name__}"
        )
        return None
    # A read-only database is normally a replica, which can be ignored.  But it can also be a
    # primary during a failover, with rows still in its outbox.  Assume a failover if the database
    # was writable before, or if this is the first check of the default database.
    is_failover = access is Access.READ_ONLY and _has_outbox.get(outbox, alias == DEFAULT_DB_ALIAS)
    _has_outbox[outbox] = access is Access.WRITABLE or is_failover
    return access if _has_outbox[outbox] else None


@cache
def _warn_once(text: str) -> None:
    log.warning(text)
