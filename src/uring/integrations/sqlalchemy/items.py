"""The blocking implementation of assignment sets, shared by ``Database`` and ``AsyncDatabase``."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import partial
from typing import Any

from attrs import define, field, frozen
from sqlalchemy.exc import InvalidRequestError

from uring.errors import NotFound
from uring.integrations.sql.item_backend import outbox_name
from uring.integrations.sql.item_changes import rows_to_add, rows_to_remove
from uring.integrations.sql.item_service import (
    ItemHandlerOptions,
    ItemService,
    check_item_handler,
)
from uring.integrations.sql.owned_items import fenced_transaction, local_item
from uring.integrations.sqlalchemy.backend import SessionConnection
from uring.integrations.sqlalchemy.binds import connection_of
from uring.integrations.sqlalchemy.core import Core
from uring.integrations.sqlalchemy.jobs import STORED
from uring.integrations.sqlalchemy.pools import discarding_state
from uring.integrations.sqlalchemy.scopes import as_scoped_session, refusing_commit

_EARLY_COMMIT = (
    "do not commit the session of an item's transaction, which is committed at the end of the "
    "block; use session.flush(), or open another transaction after the block"
)


@frozen
class Handler:
    function: Callable[[Any], Any]
    make_assignments: Callable[[], Any]
    options: ItemHandlerOptions


@define
class Items:
    core: Core
    present: Callable[[Any, Items], Any]
    """The class that wraps an item for its handler: OwnedItem or AsyncOwnedItem."""
    handlers: dict[str, Handler] = field(factory=dict, init=False)

    def declare(self, name: str, **options: Any) -> Callable[[], Any]:
        """Validate the set's options, and return a factory for its Assignments object."""
        core = self.core
        make = partial(core.client.assignments, core.prefixed(name), **options)
        make()
        core.use_items()
        return make

    def add(self, assignments: Any, session: Any, name: str, data: Any) -> None:
        rows = rows_to_add(assignments, name, data)
        directly = partial(assignments.add, name, data)
        self.core.change(outbox_name(assignments.name), session, rows, directly)

    def remove(self, assignments: Any, session: Any, name: str) -> None:
        rows = rows_to_remove(assignments, name)
        directly = partial(assignments.remove, name)
        self.core.change(outbox_name(assignments.name), session, rows, directly)

    def handler(
        self, make_assignments: Callable[[], Any], function: Any, options: ItemHandlerOptions
    ) -> Any:
        """Register ``function``, or return a decorator if it is None."""
        if function is None:
            return partial(self.handler, make_assignments, options=options)
        self.core.backend.check_job(function)
        check_item_handler(function, options)
        name = make_assignments().name
        if name in self.handlers:
            raise ValueError(f"the handler of the items {name!r} is declared twice")
        self.handlers[name] = Handler(function, make_assignments, options)
        self.core.on_declaration()
        return function

    def start(self, handler: Handler) -> ItemService:
        backend = self.core.backend
        service = ItemService(backend, handler.make_assignments)
        backend.wait(service.start(backend.as_job(partial(self._call, handler)), handler.options))
        return service

    def run_locally(self, assignments: Any, name: str, data: Any) -> Any:
        handler = self.handlers.get(assignments.name)
        if handler is None:
            raise ValueError(f"the items {assignments.name!r} have no handler")
        if data is STORED:
            self.core.item_outbox.flush([row.digest for row in rows_to_remove(assignments, name)])
            found = self.core.backend.wait(assignments.get(name))
            if found is None:
                raise NotFound(f"the item {name!r} does not exist; commit it first, or pass data=")
            data = found.data
        return self._call(handler, local_item(assignments, name, data))

    def _call(self, handler: Handler, item: Any) -> Any:
        return self.core.backend.call_without_session(handler.function, self.present(item, self))

    @contextmanager
    def transaction(self, item: Any) -> Iterator[Any]:
        backend = self.core.backend
        with backend.flask.context(), backend.unwrap(given := backend.new_session()) as session:
            connection = SessionConnection(backend, session, is_of_job=True)
            with fenced_transaction(backend, connection, item):
                fenced = session.get_transaction()
                # A commit would unlock the item's row in the fence table, so the rest of the block
                # could write after another worker has taken over the item.
                with (
                    refusing_commit(session, _EARLY_COMMIT),
                    discarding_state(connection_of(session)),
                    as_scoped_session(backend.given_sessions, given, session),
                ):
                    yield given
                if session.get_transaction() is not fenced:
                    raise InvalidRequestError(
                        "the block has rolled back the item's transaction, so nothing is "
                        "committed; to recover from a database error, use session.begin_nested()"
                    )
                session.flush()
