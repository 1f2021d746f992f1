"""Lets Celery import the scheduler ``uring.database`` as ``uring.database:DatabaseScheduler`` too.

Celery and django-celery-beat's admin look up the short name as an attribute of ``uring``, and need
a class.  That must stay true after this module is imported.
"""

import sys
from types import ModuleType

from uring.integrations.celery.database import DatabaseScheduler

__all__ = ["DatabaseScheduler"]


class _Package(ModuleType):
    """Keeps Python from binding this module to ``uring.database``."""

    def __setattr__(self, name: str, value: object) -> None:
        is_this_module = name == "database" and isinstance(value, ModuleType)
        super().__setattr__(name, DatabaseScheduler if is_this_module else value)


sys.modules["uring"].__class__ = _Package
DatabaseScheduler.DatabaseScheduler = DatabaseScheduler  # for uring.database.DatabaseScheduler
