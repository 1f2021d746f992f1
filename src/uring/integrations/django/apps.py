"""The Django app config, which sets up the client and imports each app's ``jobs`` module."""

from importlib import import_module
from typing import Any

from django.apps import AppConfig
from django.core import checks
from django.core.exceptions import ImproperlyConfigured
from django.core.signals import setting_changed
from django.dispatch import receiver
from django.utils.module_loading import autodiscover_modules

from uring.client.jobs.time_travel import inline_workers
from uring.integrations.django.checks import check_jobs, check_settings
from uring.integrations.django.configuration import read_setting
from uring.integrations.django.inline_worker import inline_worker
from uring.integrations.django.lazy_client import client, prepare_client


class UringConfig(AppConfig):
    name = "uring.integrations.django"
    label = "uring"
    verbose_name = "uring"
    default_auto_field = "django.db.models.BigAutoField"

    def ready(self) -> None:
        prepare_client()
        instrument_client()
        checks.register(check_settings, "uring")
        checks.register(check_jobs, "uring")
        autodiscover_modules("jobs")
        if inline_worker not in inline_workers:  # ready() can run more than once in tests.
            inline_workers.append(inline_worker)


def instrument_client() -> None:
    """Instrument the client, or raise ImproperlyConfigured if an SDK in INSTRUMENT is missing."""
    try:
        sdks = read_setting().get("INSTRUMENT", ())
    except ImproperlyConfigured:
        return  # Invalid settings are reported by the system checks and by the client's first call.
    for sdk in sdks:
        try:
            module = import_module(f"uring.integrations.{sdk}")
        except ImportError as error:
            raise ImproperlyConfigured(f"URING['INSTRUMENT'] has {sdk!r}, but {error}") from None
        module.instrument(client)


@receiver(setting_changed)
def _follow_override(setting: str, **arguments: Any) -> None:
    if setting == "URING":
        instrument_client()
