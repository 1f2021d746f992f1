"""Instruments the project's client with the SDKs that ``URING["INSTRUMENT"]`` lists."""

from __future__ import annotations

from importlib import import_module
from typing import Any

from django.core.exceptions import ImproperlyConfigured
from django.core.signals import setting_changed
from django.dispatch import receiver

from uring.integrations.django.configuration import read_setting
from uring.integrations.django.lazy_client import client


def instrument_client() -> None:
    """Instrument the client, or raise ImproperlyConfigured if a listed SDK is not installed."""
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
