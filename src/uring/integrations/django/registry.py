"""The jobs and sets that the Django project has declared."""

from uring.integrations.application.registry import Registry

registry = Registry()
