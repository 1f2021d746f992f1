"""The errors for bad arguments, re-exported by :mod:`uring.client.errors`."""

from uring.errors import BadRequest


class InvalidValue(BadRequest, ValueError):
    """An argument has an invalid value; nothing was sent."""


class InvalidType(BadRequest, TypeError):
    """An argument has the wrong type; nothing was sent."""
