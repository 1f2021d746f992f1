"""The process's limit on open files."""

import sys
from contextlib import suppress

if sys.platform != "win32":
    import resource

UNLIMITED = 1 << 20
"""Stands for the limit of a process that has none."""
_MACOS_OPEN_MAX = 10240


def raise_limit() -> None:
    """Raise the soft limit as far as the system allows."""
    if sys.platform != "win32":
        _, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
        # macOS reports an unlimited hard limit, but can refuse a soft limit above OPEN_MAX.
        for wanted in (UNLIMITED if hard == resource.RLIM_INFINITY else hard, _MACOS_OPEN_MAX):
            with suppress(ValueError, OSError):
                if wanted > present_limit():
                    resource.setrlimit(resource.RLIMIT_NOFILE, (wanted, hard))
                return


def present_limit() -> int:
    """Return how many files this process may open."""
    if sys.platform != "win32":
        soft, _ = resource.getrlimit(resource.RLIMIT_NOFILE)
        if soft != resource.RLIM_INFINITY:
            return soft
    return UNLIMITED
