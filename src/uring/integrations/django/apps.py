"""The Django app config, which imports the ``jobs`` module of every installed app."""

from __future__ import annotations

from django.apps import AppConfig
from django.core import checks
from django.utils.module_loading import autodiscover_modules

from uring.client.jobs.time_travel import inline_workers
from uring.integrations.django.checks import check_jobs, check_settings
from uring.integrations.django.inline_worker import inline_worker
from uring.integrations.django.lazy_client import prepare_client
from uring.integrations.django.tracing import instrument_client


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
