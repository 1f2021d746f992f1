"""Live settings for Django projects."""

from __future__ import annotations

from typing import Any, cast

import msgspec

from uring.client.internal import live_settings as core
from uring.client.internal import present
from uring.client.sync import Settings
from uring.integrations.django.configuration import name_prefix
from uring.integrations.django.lazy_client import context
from uring.utils.runtime.base import Task


class _Core(core.Settings[Any]):
    """Live settings that read ``URING["PREFIX"]`` only when they connect.

    The module that creates them may be imported before Django's settings are configured.
    """

    def __init__(self, prefix: str) -> None:
        super().__init__(context, prefix, msgspec.json.decode, lazy=True)
        self._declared = prefix

    def _begin(self) -> Task[None]:
        self._prefix = name_prefix() + self._declared
        return super()._begin()


class _Settings(Settings[Any], core=f"{__name__}._Core"):
    """The blocking wrapper around ``_Core``."""


def live_settings(prefix: str) -> Settings[Any]:
    """Return a self-updating, read-only mapping of the keys under ``prefix``.

    The values are decoded from JSON.  The mapping connects on its first read, so you can create it
    at import time.  The first read raises Unavailable if no node responds.  See also
    :meth:`uring.client.sync.Client.settings`.
    """
    return cast("Settings[Any]", present(_Core(prefix)))
