"""Live settings for Django projects."""

from typing import Any, cast

import msgspec

from uring.client.internal import nested_settings
from uring.client.sync import Settings
from uring.client.sync.facade import present
from uring.integrations.django.configuration import name_prefix
from uring.integrations.django.lazy_client import context


def live_settings(prefix: str) -> Settings[Any]:
    """Return a self-updating, read-only mapping of the keys under ``prefix``.

    The values are decoded from JSON.  The mapping connects on its first read, so you can create it
    at import time.  The first read raises Unavailable if no node responds.  See also
    :meth:`uring.client.sync.Client.settings`.
    """
    # The calling module may be imported before Django's settings, and thus PREFIX, are configured.
    settings = nested_settings(context, name_prefix, prefix, msgspec.json.decode)
    return cast("Settings[Any]", present(settings))
