"""Finds the caller's open transactions, for calls such as ``trigger`` that take no session."""

import asyncio
import threading
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from contextvars import ContextVar
from typing import NamedTuple
from weakref import ReferenceType, WeakKeyDictionary, ref

from sqlalchemy import Connection, Engine, event
from sqlalchemy.orm import Session, SessionTransaction
from sqlalchemy.pool import Pool

from uring.integrations.private_parts import IS_AUTOCOMMIT


class _Begun(NamedTuple):
    session: ReferenceType[Session]
    connection: ReferenceType[Connection]
    owner: object
    """The thread and task.  Others inherit the context, but must not use the session."""

    def is_open(self) -> bool:
        connection = self.connection()
        if connection is None or self.session() is None:
            return False
        return self.owner == _owner() and connection.in_transaction()


class _CoreTransaction:
    """Stands for a connection's transaction, which does not exist yet when its event fires."""

    def __init__(self, connection: Connection) -> None:
        self.connection = ref(connection)


_begun: ContextVar[tuple[_Begun, ...]] = ContextVar("begun", default=())
_transactions: ContextVar[tuple[ReferenceType[SessionTransaction], ...]]
_transactions = ContextVar("transactions", default=())
"""Unlike ``_begun``, this has transactions without a connection, and child tasks share them."""
_core_transactions: ContextVar[tuple[ReferenceType[_CoreTransaction], ...]]
_core_transactions = ContextVar("core_transactions", default=())
_latest_transactions: WeakKeyDictionary[Connection, _CoreTransaction] = WeakKeyDictionary()
"""Keeps each one alive until its connection begins the next, which can be another caller's."""
_is_immediate_call: ContextVar[bool] = ContextVar("is_immediate_call", default=False)
"""Whether such a call is in progress.  Its caller can hold connections that are not known here."""


@contextmanager
def immediate_call() -> Iterator[None]:
    with _is_immediate_call.set(True):
        yield


def track_sessions() -> None:
    if not event.contains(Session, "after_begin", _on_begin):
        event.listen(Session, "after_begin", _on_begin)
        event.listen(Session, "after_transaction_create", _note_transaction)
        event.listen(Engine, "begin", _note_core_transaction)


def open_transactions() -> list[SessionTransaction]:
    """Return the transactions around the caller that can still commit, in any database."""
    found = (transaction() for transaction in _transactions.get())
    return [each for each in found if each is not None and each.is_active]


def connections_in_transaction() -> list[Connection]:
    """Return the connections around the caller that have a transaction, with a session or not."""
    return [each for each in _open_core_transactions().values() if not IS_AUTOCOMMIT.get(each)()]


def open_sessions(pool: Pool) -> list[Session]:
    """Return the sessions in which this thread or task holds a connection of ``pool``."""
    found = []
    for each in _begun.get():
        session = each.session()
        connection = each.connection()
        if each.is_open() and session and connection and connection.engine.pool is pool:
            found.append(session)
    return found


def may_hold(pool: Pool) -> bool:
    """Return whether the caller holds a connection of ``pool``, or might hold an unknown one."""
    return _is_immediate_call.get() or bool(open_sessions(pool))


def note_open(session: Session, connection: Connection) -> None:
    """Note that the caller uses ``session``, which another thread may have begun, as in FastAPI."""
    others = [it for it in _begun.get() if it.is_open() and it.connection() is not connection]
    _begun.set((*others, _Begun(ref(session), ref(connection), _owner())))
    _note_transaction(session)


def _note_transaction(session: Session, *_: object) -> None:
    found = {*open_transactions(), session.get_transaction()}
    _transactions.set(tuple(ref(each) for each in found if each is not None))


def _open_core_transactions() -> dict[_CoreTransaction, Connection]:
    return {
        transaction: connection
        for each in _core_transactions.get()
        if (transaction := each()) and (connection := transaction.connection())
        if connection.in_transaction()
    }


def _note_core_transaction(connection: Connection) -> None:
    transaction = _latest_transactions[connection] = _CoreTransaction(connection)
    _core_transactions.set(tuple(map(ref, (*_open_core_transactions(), transaction))))


def _on_begin(session: Session, transaction: SessionTransaction, connection: Connection) -> None:
    if transaction.parent is None:
        note_open(session, connection)


def _owner() -> object:
    task = None
    with suppress(RuntimeError):  # no event loop is running
        task = asyncio.current_task()
    return threading.get_ident(), id(task)
