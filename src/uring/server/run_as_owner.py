"""Work in a data directory as its owner.

LevelDB creates files whenever it opens a database.  If they belonged to root, the node could not
start any more.
"""

from __future__ import annotations

import os
import pwd
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path


@contextmanager
def as_owner(path: Path) -> Iterator[Path]:
    """Let root act as the owner of ``path``.  Other users stay as they are.

    Yields the path to use meanwhile: see :func:`reachable`.
    """
    with reachable(path) as place:
        if os.geteuid() != 0:
            yield place
            return
        found = place.stat()
        group = os.getegid()
        groups = os.getgroups()
        with suppress(KeyError):  # in containers the owner may have no name
            name = pwd.getpwuid(found.st_uid).pw_name
            os.setgroups(os.getgrouplist(name, found.st_gid))
        os.setegid(found.st_gid)
        os.seteuid(found.st_uid)
        try:
            yield place
        finally:
            os.seteuid(0)
            os.setegid(group)
            os.setgroups(groups)


@contextmanager
def reachable(path: Path) -> Iterator[Path]:
    """Yield another path to ``path``, which root can still use after it acts as another user.

    Only root can enter /var/lib/private, where systemd keeps the data of services with DynamicUser.
    Exceptions name the original path.
    """
    if os.geteuid() != 0 or not path.exists() or not os.path.exists("/proc/self/fd"):
        yield path
        return
    descriptor = os.open(path, os.O_PATH)
    place = f"/proc/self/fd/{descriptor}"
    try:
        yield Path(place)
    except Exception as problem:
        problem.args = tuple(
            each.replace(place, str(path)) if isinstance(each, str) else each
            for each in problem.args
        )
        raise
    finally:
        os.close(descriptor)
