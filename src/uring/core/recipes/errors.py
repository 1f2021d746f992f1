"""The error of the recipes' rules, which programs import from :mod:`uring.client.errors`."""

from uring.errors import BadRequest


class InvalidValue(BadRequest, ValueError):
    """An argument has an invalid value; nothing was sent."""
