"""Decorators that give a command the option ``--ring``."""

import functools
from collections.abc import Callable
from typing import Any

import click

from uring.cli.parameter_types import Parsed
from uring.cli.rings.status import explaining_missing_ring
from uring.cli.settings import Settings
from uring.cli.with_client import with_client
from uring.client.sync import Client
from uring.core.recipes.rings.fields import RESERVED_NAME, name_problem

type Action = Callable[..., None]


def _parse_name(text: str) -> str:
    return text if text == RESERVED_NAME else _parse_named(text)


def _parse_named(text: str) -> str:
    if text == RESERVED_NAME:
        raise ValueError("this command works only with a named ring; see: uring ring list")
    if problem := name_problem(text):
        raise ValueError(problem)
    return text


def ring_option(
    parse: Callable[[str], str] = _parse_name, **options: Any
) -> Callable[[Action], Action]:
    options.setdefault("help", "The ring's name.")
    return click.option("--ring", "name", type=Parsed("name", parse), **options)


def with_ring(act: Action) -> Action:
    """Decorate a command to receive ``client``, ``settings``, and the ring's ``name``."""
    return ring_option(default=RESERVED_NAME)(_explained(act))


def named_ring_option(act: Action) -> Action:
    return ring_option(_parse_named, required=True)(act)


def with_named_ring(act: Action) -> Action:
    """Decorate a command like :func:`with_ring`, but require the name of a named ring."""
    return named_ring_option(_explained(act))


def _explained(act: Action) -> Action:
    @with_client
    @functools.wraps(act)
    def run(client: Client, settings: Settings, name: str, **options: Any) -> None:
        with explaining_missing_ring(client, name):
            act(client, settings, name=name, **options)

    return run
