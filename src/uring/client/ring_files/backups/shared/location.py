"""Parses ``backup=`` as a folder's path or a bucket's URL, and opens the matching store."""

import os
import re
from collections.abc import Callable
from importlib.util import find_spec
from typing import TYPE_CHECKING

from uring.client.errors import InvalidValue

if TYPE_CHECKING:
    from uring.client.ring_files.backups.shared.stores import Store

SCHEME = "s3://"
_BUCKET = re.compile(r"[A-Za-z0-9][A-Za-z0-9._-]{0,254}")
_PREFIX_BYTES_MAX = 900
"""The longest prefix in a bucket's URL.  It leaves room for file names in S3's 1,024 bytes."""


def is_bucket(location: str) -> bool:
    return location.startswith(SCHEME)


def locate(backup: str) -> str:
    """Return a backup's absolute path or normalized URL.  No error quotes a URL's secrets."""
    if is_bucket(backup.strip().lower()):
        return _check_url(backup.strip()[len(SCHEME) :].rstrip("/"))
    if is_bucket(backup.lstrip(" \"'")):
        raise InvalidValue("the backup's URL has quotes around it; remove them")
    if not backup or "://" in backup or "\0" in backup:
        raise InvalidValue(
            "the backup must name a folder that all workers share, or be s3://BUCKET/PREFIX.  The "
            "address of an S3-compatible store belongs in AWS_ENDPOINT_URL"
        )
    if backup.startswith("s3:") and not os.path.isdir(backup.partition("/")[0]):
        raise InvalidValue(
            "a bucket's URL is s3://BUCKET/PREFIX, with two slashes; pass it as a string, because "
            "a Path removes one.  For a folder of that name, begin with ./"
        )
    return os.path.abspath(os.path.expanduser(backup))


def open_store(location: str, heartbeat: Callable[[], None] = lambda: None) -> Store:
    if is_bucket(location):
        from uring.client.ring_files.backups.shared.bucket_store import BucketStore

        return BucketStore(location, heartbeat)
    from uring.client.ring_files.backups.shared.stores import FolderStore

    return FolderStore(location, heartbeat)


def _check_url(rest: str) -> str:
    bucket, *parts = rest.split("/")
    if ":" in bucket or bucket.endswith(".amazonaws.com") or re.search("[@?#]", rest):
        raise InvalidValue(
            "the backup's URL must be only s3://BUCKET/PREFIX, without keys, a host or options; "
            "set AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY, AWS_REGION and AWS_ENDPOINT_URL instead"
        )
    if not _BUCKET.fullmatch(bucket):
        raise InvalidValue(f"{bucket!r} is not a bucket's name; write s3://BUCKET/PREFIX")
    has_bad_part = any(it in ("", ".", "..") or "\\" in it or not it.isprintable() for it in parts)
    if has_bad_part or len(rest.encode()) > _PREFIX_BYTES_MAX:
        raise InvalidValue(
            f"the prefix in the backup's URL must have at most {_PREFIX_BYTES_MAX} bytes, and no "
            "empty part, '.', '..', backslash or control character"
        )
    if find_spec("obstore") is None:
        raise InvalidValue(
            "a backup in a bucket needs the extra s3; install uring or uring-client again with it, "
            "as in: pip install '/path/to/checkout[s3]'"
        )
    return SCHEME + rest
