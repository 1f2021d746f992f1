"""Checks the arguments of ``Ring.join``."""

import os
from typing import Any

from attrs import frozen

from uring.client.errors import InvalidType, InvalidValue
from uring.client.workers.port_options import PortOptions, Terms
from uring.core.recipes.argument_checks import check_number, check_text, check_ttl
from uring.core.recipes.partitions import WEIGHT_MAX
from uring.core.recipes.rings.fields import NAME_BYTES_MAX, VALUE_BYTES_MAX
from uring.utils.system.windows import refuse_windows

PARALLEL_MAX = 64
HANDOFF_TERMS = Terms("handoffs", "vnodes", "key", "docs/guides/ring.md#containers-and-tls")


@frozen
class JoinOptions:
    name: str
    directory: str | None
    port: PortOptions
    value: str
    ttl: float
    weight: int
    parallel: int
    stop_seconds: float = 0.0
    """How long the worker's previous process may go on working after it was told to stop."""


def check_worker_options(
    port: PortOptions,
    *,
    worker: Any,
    directory: Any,
    value: Any,
    ttl: Any,
    weight: Any,
    parallel: Any,
) -> JoinOptions:
    if directory is not None:  # a worker without one needs nothing that Windows lacks
        refuse_windows("a ring's worker")
    if len(check_text("value", value).encode(errors="replace")) > VALUE_BYTES_MAX:
        raise InvalidValue(f"value can have at most {VALUE_BYTES_MAX} bytes")
    return JoinOptions(
        check_worker_name(worker),
        _directory(directory),
        port,
        value,
        check_ttl(ttl),
        check_number("weight", weight, 1, WEIGHT_MAX),
        check_number("parallel", parallel, 1, PARALLEL_MAX),
    )


def check_worker_name(worker: Any) -> str:
    name = check_text("the name of a worker", worker)
    if not name.isprintable() or not 0 < len(name.encode()) <= NAME_BYTES_MAX:
        raise InvalidValue(
            f"{name[:64]!r}: a worker's name must be printable, with 1 to {NAME_BYTES_MAX} bytes"
        )
    return name


def _directory(directory: Any) -> str | None:
    if directory is None:
        return None
    if not isinstance(directory, str | os.PathLike):
        raise InvalidType(f"directory must be a string, a path or None, not {directory!r}")
    if not os.fspath(directory):
        raise InvalidValue("directory must not be empty; name a folder on the data's volume")
    return os.path.abspath(os.path.expanduser(os.fsdecode(directory)))
