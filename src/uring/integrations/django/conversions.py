"""Converts a Django project's datetimes and timer data into values that the client accepts."""

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from datetime import datetime, time
from functools import partial
from typing import Any

from django.conf import settings
from django.core.serializers.json import DjangoJSONEncoder
from django.db import connections
from django.utils import timezone

from uring.client.transport import json_text


class _Encoder(DjangoJSONEncoder):
    def default(self, value: Any) -> Any:
        # Keep the full precision.  Django's encoder truncates times to milliseconds, so a job that
        # looks up a row by such a time would not find it.
        return value.isoformat() if isinstance(value, datetime | time) else super().default(value)


def as_json(data: Any) -> Any:
    """Return a copy of ``data`` with values such as UUIDs and dates converted to strings."""
    try:
        return json_text.decode(_Encoder().encode(data).encode())
    except TypeError, ValueError, RecursionError:
        return data  # Let the client reject the data, because its error explains what is accepted.


def as_aware(value: Any) -> Any:
    """Convert a naive datetime to an aware one in local time, if ``USE_TZ`` is off.

    Any other value is returned unchanged.
    """
    is_local = not settings.USE_TZ and isinstance(value, datetime) and timezone.is_naive(value)
    return value.astimezone() if is_local else value


@contextmanager
def aware_times_in_queries() -> Iterator[None]:
    """Let this thread use aware datetimes such as ``run.due`` in queries when ``USE_TZ`` is off.

    With ``USE_TZ`` off, every Django backend except PostgreSQL rejects aware datetimes, so convert
    them to local time in queries.  ``run.due`` itself stays aware, because a naive time is
    ambiguous when daylight saving time ends, and would break jobs that convert it.
    """
    backends = [] if settings.USE_TZ else connections.all()
    operations: list[Any] = [each.ops for each in backends if each.vendor != "postgresql"]
    originals = [(each, each.adapt_datetimefield_value) for each in operations]
    for each, adapt in originals:
        each.adapt_datetimefield_value = partial(_adapt_as_local, adapt)
    try:
        yield
    finally:
        for each, adapt in originals:
            each.adapt_datetimefield_value = adapt


def _adapt_as_local(adapt: Callable[[Any], object], value: Any) -> object:
    if isinstance(value, datetime) and timezone.is_aware(value):
        value = value.astimezone().replace(tzinfo=None)
    return adapt(value)
