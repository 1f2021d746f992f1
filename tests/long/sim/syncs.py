"""Runs the real code of ``durable_files`` on a simulated file system."""

from importlib.util import module_from_spec
from unittest.mock import patch

from uring.utils.system import durable_files


def patch_file_system(module, simulated_os, **others):
    """Return a patch that gives ``module``, and the syncs that it has imported, another ``os``."""
    # Use a copy, because other threads may be syncing real files.
    copy = module_from_spec(durable_files.__spec__)
    durable_files.__spec__.loader.exec_module(copy)
    copy.os = simulated_os
    copy.fcntl = None
    imported = {
        name: getattr(copy, name)
        for name, value in vars(module).items()
        if getattr(value, "__module__", None) == durable_files.__name__
    }
    return patch.multiple(module, os=simulated_os, **imported, **others)
