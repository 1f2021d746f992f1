"""Checks the ``AWS_`` variables that obstore would ignore, or fail on without an explanation."""

from __future__ import annotations

import os
import re
from itertools import chain
from pathlib import Path
from typing import TYPE_CHECKING
from urllib.parse import urlsplit

from uring.client.named_rings.errors import BucketError

if TYPE_CHECKING:
    from obstore.store import ClientConfig

_KEYS = ("AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY")
_REGIONS = ("AWS_REGION", "AWS_DEFAULT_REGION")
_ENDPOINTS = ("AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL", "AWS_ENDPOINT")
_OTHERS = ("AWS_SESSION_TOKEN", "AWS_ALLOW_HTTP", "AWS_CA_BUNDLE")
_ROLES = (
    ("AWS_WEB_IDENTITY_TOKEN_FILE", "AWS_ROLE_ARN"),
    ("AWS_CONTAINER_CREDENTIALS_RELATIVE_URI",),
    ("AWS_CONTAINER_CREDENTIALS_FULL_URI", "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE"),
)
"""obstore uses the first role that has all of its variables, and otherwise the machine's."""
SET_KEYS = "set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or give the machine a role"


def read_client_options() -> ClientConfig:
    """Raises BucketError.  With any option, obstore ignores all of those in the environment."""
    for name in (*_KEYS, *_REGIONS, *_ENDPOINTS, *_OTHERS, *chain(*_ROLES)):
        _check_text(name)
    _check_keys()
    allows_http = _is_true("AWS_ALLOW_HTTP")
    if endpoint_variable() in os.environ:
        _check_endpoint(endpoint_variable(), allows_http)
    options: ClientConfig = {"allow_http": allows_http}
    if path := os.environ.get("AWS_CA_BUNDLE"):
        try:
            options["root_certificate"] = Path(path).read_bytes()
        except OSError as error:
            raise BucketError(f"AWS_CA_BUNDLE cannot be read: {error}") from None
    return options


def endpoint_variable() -> str:
    """Return the name of the one that counts, in the order of Amazon's tools."""
    return next(filter(os.environ.get, _ENDPOINTS), "AWS_ENDPOINT_URL")


def has_keys() -> bool:
    return all(map(os.environ.get, _KEYS))


def role_variables() -> tuple[str, ...]:
    """Return the names that select the role, or none for the machine's own role."""
    return next((names for names in _ROLES if all(map(os.environ.get, names))), ())


def _is_true(name: str) -> bool:
    return os.environ.get(name, "").lower() in ("1", "true", "on", "yes", "y")


def _check_text(name: str) -> None:
    value = os.environ.get(name)
    if value == "":  # as Compose passes an unset variable; obstore would use it
        del os.environ[name]
    elif value and not (value.isprintable() and value == value.strip(" \"'")):
        raise BucketError(f"{name} has quotes, spaces or a line break around it; remove them")
    elif value and name in _REGIONS and not re.fullmatch(r"[A-Za-z0-9_.-]+", value):
        raise BucketError(f"{name} must be a region's code, such as eu-west-1")


def _check_keys() -> None:
    if has_keys():
        return
    if any(map(os.environ.get, _KEYS)):
        raise BucketError(f"only one of {' and '.join(_KEYS)} is set; set both")
    if os.environ.get("AWS_PROFILE"):
        raise BucketError(
            f"a backup does not read AWS_PROFILE; {SET_KEYS}.  This prints a profile's keys: aws "
            "configure export-credentials --format env"
        )
    if role_variables():
        return
    for name, *others in _ROLES:
        if name in os.environ:  # obstore would silently use the machine's role instead
            raise BucketError(
                f"a backup reads {name} only together with {others[0]}; set that too, or set "
                f"{' and '.join(_KEYS)}.  To use the machine's own role, unset {name}"
            )
    if _is_true("AWS_EC2_METADATA_DISABLED"):
        raise BucketError(f"there are no keys for the backup's bucket; {SET_KEYS}")


def _check_endpoint(name: str, allows_http: bool) -> None:
    value = os.environ[name]
    try:
        has_address = bool(urlsplit(value).hostname) and urlsplit(value).port != 0
    except ValueError:
        has_address = False
    if not (has_address and re.fullmatch(r"https?://[\w.:\[\]/~-]+", value, re.ASCII)):
        raise BucketError(f"{name} must be a URL without keys, such as https://s3.example.com")
    if value.startswith("http:") and not allows_http:
        raise BucketError(f"{name} is not encrypted; use https://, or set AWS_ALLOW_HTTP=true")
