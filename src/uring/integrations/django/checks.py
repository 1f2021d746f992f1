"""uring's Django system checks, which run without a cluster or a database connection."""

from typing import Any

from django.core.checks import CheckMessage, Error
from django.core.exceptions import ImproperlyConfigured

from uring.integrations.django.configuration import client_configuration, keep_days
from uring.integrations.django.databases import is_routed
from uring.integrations.django.project import add_job_hooks, project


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
    for job in project.registry.jobs:
        try:
            job.check()
        except (ValueError, TypeError, ImproperlyConfigured) as error:
            errors.append(Error(str(error), obj=job.title, id="uring.E002"))
            continue
        if project.registry.is_duplicate(job):
            hint = "Each schedule needs a name of its own, and a set has only one handler."
            errors.append(Error("it is declared twice", hint, job.title, "uring.E003"))
        using = project.database_of(job.using).using
        if job.atomic and not is_routed(using, "Fence"):
            text = f"a database router keeps the uring app's table out of {using!r}"
            hint = "atomic=True needs the table in the database of its transaction."
            errors.append(Error(text, hint, job.title, "uring.E004"))
    return errors
