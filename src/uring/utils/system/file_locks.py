"""Advisory locks on files and folders.  They need POSIX."""

import struct
import sys

if sys.platform != "win32":
    import fcntl


def try_lock(descriptor: int) -> bool:
    """Lock an open file exclusively, or return False if it is already locked.

    The lock lasts until the descriptor and all its copies are closed, including those in child
    processes.  Raises OSError if the file system has no locks.
    """
    try:
        fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BlockingIOError:
        return False
    return True


def find_lock_holder(path: str) -> int | None:
    """Return the ID of another process with a POSIX lock on a file.  It is below 1 if unknown.

    This releases the calling process's own POSIX locks on the file.
    """
    # os.lockf(F_TEST) would miss shared locks.  The order of the fields in struct flock differs.
    fields = {"type": "h", "whence": "h", "start": "q", "length": "q", "pid": "i"}
    if fcntl.F_RDLCK != 0:  # macOS and the BSDs
        fields = {"start": "q", "length": "q", "pid": "i", "type": "h", "whence": "h"}
    layout = struct.Struct("".join(fields.values()) + "4x")
    whole_file = layout.pack(*(fcntl.F_WRLCK if name == "type" else 0 for name in fields))
    try:
        with open(path, "rb", buffering=0) as file:
            answer = fcntl.fcntl(file, fcntl.F_GETLK, whole_file)
    except OSError:  # it is gone or unreadable, or its file system has no locks
        return None
    found: dict[str, int] = dict(zip(fields, layout.unpack(answer), strict=True))
    return None if found["type"] == fcntl.F_UNLCK else found["pid"]
