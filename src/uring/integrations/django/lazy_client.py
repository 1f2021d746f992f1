"""The Django project's shared client, which reads its settings lazily."""

from __future__ import annotations

import os
import sys
from collections.abc import Hashable
from contextlib import suppress
from typing import Any

from django.core.exceptions import ImproperlyConfigured
from django.core.signals import setting_changed
from django.dispatch import receiver

from uring.client.base import BaseClient
from uring.client.configuration import TESTING_VARIABLE, TIMEOUT_SECONDS, Configuration
from uring.client.context import Context, LoopState
from uring.client.sync import Client
from uring.client.sync.facade import Facade, present
from uring.client.transport.failover import Limits
from uring.integrations.django.configuration import client_configuration
from uring.integrations.django.job_connections import DjangoRuntime

_UNREAD = Configuration((), None, TIMEOUT_SECONDS, Limits(0, None, True, True), None, None)


class _Context(Context):
    """A client context that reads Django's settings lazily.

    Project modules refer to the client at import time, and invalid settings must not break those
    imports.
    """

    overrides = 0
    """The number of ``override_settings(URING=...)`` blocks that are currently active."""

    def read_settings(self) -> None:
        """Read the settings on first use.  Raises ImproperlyConfigured if they are invalid."""
        if self._own is _UNREAD:
            given = client_configuration()
            self._configure(given._replace(follows_tests=True))
            self.timeout = given.timeout
            client._core._limits = given.limits

    def _new_state(self, loop: Hashable) -> LoopState:
        self.read_settings()
        if _runs_tests() and not (os.environ.get(TESTING_VARIABLE) or self.overrides):
            raise ImproperlyConfigured(
                "a test must not use the real cluster; give it a node with the fixture uring_node "
                "or with uring.integrations.django.testing.UringMixin, or name a cluster with "
                "override_settings(URING=...)"
            )
        return super()._new_state(loop)

    async def close(self, state: LoopState | None = None) -> None:
        if state is not None or self.runtime.current_loop() in self._states:
            await super().close(state)


class _Client(Client):
    def __init__(self, context: Context) -> None:
        self._core = BaseClient(context)
        Facade._instances[id(self._core)] = self

    def __reduce__(self) -> str:
        return "client"


context = _Context(DjangoRuntime(present), _UNREAD)
context.reuses_threads = False
client: Client = _Client(context)
"""The blocking client configured by ``settings.URING``.  It is thread-safe and fork-safe."""


def prepare_client() -> None:
    """Configure the client from Django's settings.

    Invalid settings are reported later, by the system checks and by the client's first call.
    """
    with suppress(ImproperlyConfigured):
        context.read_settings()


@receiver(setting_changed)
def _follow_override(setting: str, enter: bool, **arguments: Any) -> None:
    if setting == "URING":
        context.overrides += 1 if enter else -1
        context._own = _UNREAD
        context.reconfigure()
        prepare_client()


def _runs_tests() -> bool:
    """Return whether ``manage.py test`` or pytest-django has set up the test environment."""
    state = getattr(sys.modules.get("django.test.utils"), "_TestState", None)
    has_runner = "django.test.runner" in sys.modules or "pytest" in sys.modules
    return has_runner and hasattr(state, "saved_data")
