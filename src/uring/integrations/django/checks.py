"""uring's Django system checks, which run without a cluster or a database connection."""

from __future__ import annotations

from typing import Any

from django.core.checks import CheckMessage, Error
from django.core.exceptions import ImproperlyConfigured

from uring.integrations.django.assignment_sets import ItemHandler, item_handlers
from uring.integrations.django.configuration import client_configuration, keep_days
from uring.integrations.django.databases import is_routed
from uring.integrations.django.registry import Job, add_job_hooks, jobs


def check_settings(**arguments: Any) -> list[CheckMessage]:
    try:
        client_configuration()
        keep_days()
        add_job_hooks()
    except ImproperlyConfigured as error:
        return [Error(str(error), id="uring.E001")]
    return []


def check_jobs(**arguments: Any) -> list[CheckMessage]:
    # If the settings are invalid, every job would repeat the error from check_settings().
    if check_settings():
        return []
    errors: list[CheckMessage] = []
    titles = set()
    declared: list[Job | ItemHandler] = [*jobs, *item_handlers]
    for job in declared:
        try:
            job.check()
        except (ValueError, TypeError, ImproperlyConfigured) as error:
            errors.append(Error(str(error), obj=job.title, id="uring.E002"))
            continue
        if job.title in titles:
            hint = "Each schedule needs a name of its own, and a set has only one handler."
            errors.append(Error("it is declared twice", hint, job.title, "uring.E003"))
        titles.add(job.title)
        is_atomic = isinstance(job, Job) and job.atomic
        if is_atomic and not is_routed(job.using, "Fence"):
            text = f"a database router keeps the uring app's table out of {job.using!r}"
            hint = "atomic=True needs the table in the database of its transaction."
            errors.append(Error(text, hint, job.title, "uring.E004"))
    return errors
