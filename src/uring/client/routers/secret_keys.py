"""Keeps a key that is a credential, such as a session's cookie, out of the cluster and the log."""

import re
from typing import Self

from uring.core.recipes.routers import digest_of


class SecretKey(str):
    """A key that is a credential.  Its string value is only a digest, which is safe to log.

    :func:`reveal` returns the real key, for the application, for hashing and for forwarding.
    """

    plain: str

    def __new__(cls, plain: str) -> Self:
        key = super().__new__(cls, digest_of(plain))
        key.plain = plain
        return key


def reveal(key: str) -> str:
    """Return a key as the client has sent it, even if it is a :class:`SecretKey`."""
    return key.plain if isinstance(key, SecretKey) else key


def redact(text: str, key: str) -> str:
    """Replace a secret key in ``text`` with its digest, even if escaped or without its "Bearer"."""
    if not isinstance(key, SecretKey):
        return text
    forms = key.plain, repr(key.plain)[1:-1], *key.plain.split()[-1:]
    return re.sub("|".join(map(re.escape, forms)), key, text)
