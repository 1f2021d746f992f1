"""Sends the ORM's reads to the database that takes the writes, because a replica can lag."""

from collections.abc import Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from typing import Any

from django.db import router

from uring.integrations.private_parts import ROUTERS

_is_active: ContextVar[bool] = ContextVar("reads_from_primary", default=False)


class _PrimaryRouter:
    """Has no opinion outside :func:`reads_from_primary`, so other threads are not affected."""

    def db_for_read(self, model: Any, **hints: Any) -> str | None:
        return router.db_for_write(model, **hints) if _is_active.get() else None


@contextmanager
def reads_from_primary() -> Iterator[None]:
    routers = ROUTERS.get(router)
    if routers and not any(isinstance(each, _PrimaryRouter) for each in routers):
        ROUTERS.set(router, [_PrimaryRouter(), *routers])
    with _is_active.set(True):
        yield
