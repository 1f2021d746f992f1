"""The outboxes through which the program can change a set."""

from contextlib import nullcontext, suppress

from uring.errors import NotSupported, Unavailable
from uring.integrations.application.reconciliation.entries import Entries
from uring.integrations.sql.backend import VENDORS
from uring.integrations.sql.outbox import Outbox, outbox_of
from uring.integrations.sql.table_access import Access


def check_vendor(entries: Entries) -> None:
    with entries.backend.connect() as connection:
        if connection.vendor not in VENDORS:
            raise NotSupported(
                f"reconcile needs PostgreSQL or SQLite, but {entries.title} use "
                f"{entries.backend.title}, which is {connection.vendor}"
            )


def outboxes_with(entries: Entries, *access: Access) -> list[Outbox]:
    application = entries.application
    used = application.used_databases(entries.using)
    found = []
    for backend in application.databases(entries.using):
        outbox = outbox_of(backend, entries.outbox_name)
        # A database that the program is not known to use may be down.
        with nullcontext() if backend in used else suppress(Exception):
            if outbox.access() in access:
                found.append(outbox)
    return found


def waiting_names(entries: Entries) -> set[str]:
    """Return the names of the entries for which a change waits in an outbox."""
    outboxes = outboxes_with(entries, Access.WRITABLE, Access.READ_ONLY)
    return {name for each in outboxes for name in each.table.names(entries.outbox_name).values()}


def relay_waiting_changes(entries: Entries) -> None:
    """Empty the outbox before a repair, because a restored database can have old changes in it."""
    backend = entries.backend
    outbox = outbox_of(backend, entries.outbox_name)
    if (access := outbox.access()) is not Access.WRITABLE:
        raise Unavailable(
            f"{entries.title} cannot be repaired without the outbox of {backend.title}: "
            f"{access.value}"
        )
    with suppress(Unavailable):  # an open transaction has locked a row, and its change will win
        outbox.flush(outbox.table.names(entries.outbox_name))
