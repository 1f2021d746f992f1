"""Reads access tokens.  The witness uses this module, so it needs only the standard library."""

import re

from uring.utils.inputs.environment import unquote
from uring.utils.inputs.files import read_secret


def read_token(file: str, source: str) -> str:
    """Read an access token from ``file``, or raise an InputError that mentions ``source``."""
    return bare_token(read_secret(file, source))


def bare_token(text: str) -> str:
    """Strip any quotes, and any ``URING_TOKEN=`` prefix, from an access token."""
    return unquote(re.sub(r"^(export\s+)?URING_TOKEN\s*=", "", unquote(text)))
