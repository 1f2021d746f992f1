"""Lets root work in a data directory as the directory's owner.

LevelDB creates files whenever it opens a database.  If root owned those files, the node would be
unable to start.
"""

import os
import pwd
import sys
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path


@contextmanager
def as_owner(path: Path) -> Iterator[Path]:
    """Temporarily switch to the owner of ``path`` if running as root; otherwise do nothing.

    Yields the path to use inside the block (see :func:`reachable`).
    """
    with reachable(path) as place:
        if os.geteuid() != 0 or place.stat().st_uid == 0:
            yield place
            return
        found = place.stat()
        group = os.getegid()
        groups = os.getgroups()
        with suppress(KeyError):  # In a container, the owner may have no passwd entry.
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
    """Yield an alias for ``path`` that still works after root switches to another user.

    systemd keeps the data of DynamicUser services in /var/lib/private, which only root can enter.
    The alias is a path under /proc/self/fd, so it needs no access to the parent directories.  In
    exception messages, the alias is replaced with the original path.
    """
    if (
        sys.platform != "linux"
        or os.geteuid() != 0
        or not path.exists()
        or not os.path.exists("/proc/self/fd")
    ):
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
