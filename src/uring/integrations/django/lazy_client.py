"""The Django project's shared client, which reads its settings lazily."""

import os
import sys
from collections.abc import Hashable
from contextlib import suppress
from typing import Any

from django.core.exceptions import ImproperlyConfigured
from django.core.signals import setting_changed
from django.dispatch import receiver

from uring.client.configuration import TESTING_VARIABLE, UNREAD
from uring.client.context import Context, LoopState
from uring.client.internal import client_with, set_limits
from uring.client.sync import Client
from uring.client.sync.facade import present
from uring.integrations.django.configuration import client_configuration
from uring.integrations.django.job_connections import DjangoRuntime
from uring.integrations.django.plain_locks import refuse_in_transaction
from uring.integrations.private_parts import SAVED_DATA, TEST_STATE


class _Context(Context):
    """A client context that reads Django's settings lazily.

    Project modules refer to the client at import time, and invalid settings must not break those
    imports.
    """

    overrides = 0
    """The number of ``override_settings(URING=...)`` blocks that are currently active."""

    def read_settings(self) -> None:
        """Read the settings on first use.  Raises ImproperlyConfigured if they are invalid."""
        if self.own is UNREAD:
            given = client_configuration()
            self.configure(given._replace(follows_tests=True))
            set_limits(client, given)

    def new_state(self, loop: Hashable) -> LoopState:
        self.read_settings()
        if not (os.environ.get(TESTING_VARIABLE) or self.overrides) and _runs_tests():
            raise ImproperlyConfigured(
                "a test must not use the real cluster; give it a node with the fixture uring_node "
                "or with uring.integrations.django.testing.UringMixin, or name a cluster with "
                "override_settings(URING=...)"
            )
        return super().new_state(loop)

    def check_exclusive_lock(self, lock: Any) -> None:
        refuse_in_transaction(lock)

    async def close(self, state: LoopState | None = None) -> None:
        if state is not None or self.runtime.current_loop() in self._states:
            await super().close(state)


class _Client(Client):
    def __reduce__(self) -> str:
        return "client"


context = _Context(DjangoRuntime(present), UNREAD)
context.reuses_threads = False
client: Client = client_with(context, _Client)
"""The blocking client configured by ``settings.URING``.  It is thread-safe and fork-safe.

In async views, wrap its calls in ``sync_to_async``.  Inside a transaction, acquiring an exclusive
lock raises TransactionManagementError; use :func:`atomic_lock` there.
"""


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
        context.own = UNREAD
        context.reconfigure()
        prepare_client()


def _runs_tests() -> bool:
    """Return whether ``manage.py test`` or pytest-django has set up the test environment."""
    utils = sys.modules.get("django.test.utils")
    has_runner = "django.test.runner" in sys.modules or "pytest" in sys.modules
    if utils is None or not has_runner:
        return False
    SAVED_DATA.require()
    return hasattr(TEST_STATE.get(utils), SAVED_DATA.name)
