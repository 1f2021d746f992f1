"""Refuses a storage that a worker could not use, before the worker joins."""

import inspect

from uring.client.errors import InvalidType, InvalidValue
from uring.client.named_rings.backup_hook import WRAPPED, BackupHook, backup_hook_of
from uring.utils.runtime.base import Runtime


def check_storage(runtime: Runtime, storage: object) -> None:
    """Raise InvalidType unless this kind of client can call the methods of ``storage``."""
    if isinstance(storage, type):
        raise InvalidType(f"pass an instance of the storage, as in {storage.__name__}()")
    if _hides_backup(storage):
        raise InvalidValue(WRAPPED)
    optional = ("has_data",) if hasattr(storage, "has_data") else ()
    for name in ("dump", "load", "drop", *optional):
        method = getattr(storage, name, None)
        title = f"{type(storage).__name__}.{name}"
        if not callable(method):
            raise InvalidType(
                f"a storage needs the methods dump, load and drop; {title} is missing"
            )
        is_generator = inspect.isgeneratorfunction(method) or inspect.isasyncgenfunction(method)
        is_async = inspect.iscoroutinefunction(method) or inspect.isasyncgenfunction(method)
        if runtime.has_blocking_work and is_async:
            raise InvalidType(f"{title} must not be `async def` with uring.client.sync")
        if name != "dump" and is_generator:
            raise InvalidType(f"{title} must not yield")
        if not runtime.has_blocking_work and inspect.isgeneratorfunction(method):
            raise InvalidType(f"{title} must be `async def`; or use uring.client.sync")


def _hides_backup(storage: object) -> bool:
    """Return whether ``storage`` is a wrapper that hides the backup of a ``FolderStorage``."""
    if backup_hook_of(storage) is not None:
        return False
    # This sees only the wrapper's attributes.  ``Root`` in ``ring_files`` detects other wrappers.
    parts = [getattr(storage, "dump", None), *getattr(storage, "__dict__", {}).values()]
    owners = (part.__self__ if inspect.ismethod(part) else part for part in parts)
    # The program's objects can be lazy proxies, which an ordinary lookup would start.
    found = (inspect.getattr_static(each, "_uring_backup", None) for each in owners)
    return any(isinstance(each, BackupHook) for each in found)
