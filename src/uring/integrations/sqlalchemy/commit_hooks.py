"""Hooks that run after a session has committed, and has returned its connection to the pool."""

import logging
from collections.abc import Callable, Hashable
from typing import Any

from sqlalchemy import Connection, event
from sqlalchemy.orm import Session, SessionTransaction

from uring.integrations.sqlalchemy.binds import connection_of

log = logging.getLogger("uring.sqlalchemy")


class CommitHooks:
    """The hooks to run when a session's outermost transaction commits.

    Unlike Django's ``on_commit`` hooks, they are kept after a rollback to a savepoint.
    """

    def __init__(self, session: Session) -> None:
        self._hooks: dict[Hashable, Any] = {}
        self._connection: Connection | None = None
        self._is_committed = False
        event.listen(session, "after_commit", self._on_commit)
        event.listen(session, "after_transaction_end", self._on_end)

    @classmethod
    def add(cls, session: Session, key: Hashable, hook: Callable[[], object]) -> Any:
        """Register ``hook`` unless ``key`` already has one, and return the registered hook."""
        hooks = session.info.get(cls) or session.info.setdefault(cls, cls(session))
        hooks._connection = connection_of(session)
        return hooks._hooks.setdefault(key, hook)

    @classmethod
    def get(cls, session: Session, key: Hashable) -> Any:
        """Return the hook that is registered for ``key``, or None."""
        hooks = session.info.get(cls)
        return None if hooks is None else hooks._hooks.get(key)

    def _on_commit(self, session: Session) -> None:
        self._is_committed = not session.in_nested_transaction()

    def _on_end(self, session: Session, transaction: SessionTransaction) -> None:
        if transaction.parent is not None:
            return
        hooks = self._hooks
        connection = self._connection
        is_committed = self._is_committed
        self._hooks = {}
        self._connection = None
        self._is_committed = False
        # If the session joined an external transaction on its connection, nothing is really
        # committed yet, and that transaction may still be rolled back.
        if not is_committed or connection is None or connection.in_transaction():
            return
        for hook in hooks.values():
            try:
                hook()
            except Exception:
                log.exception("a commit hook has failed")
