"""Keeps a backup in an S3 bucket, and publishes with a conditional PUT.

:class:`BucketStore` retries requests, and limits them to what the link carries.
:class:`BucketClient` makes them with obstore, which only this module imports.  obstore ignores or
obscures many mistakes, so the settings are checked first, and each failure gets a cause.

After any failure of a conditional PUT, the store reads the object.  Its own bytes mean success,
other bytes mean that another worker was faster, and no object means a retry.
"""

import errno
import math
import os
import re
import threading
import time
from collections import deque
from collections.abc import Callable, Iterator
from concurrent.futures import Future
from contextlib import AbstractContextManager, contextmanager, nullcontext, suppress
from copy import copy
from datetime import timedelta
from functools import partial
from http import HTTPStatus
from itertools import chain
from pathlib import Path
from typing import TYPE_CHECKING, Literal
from urllib.parse import urlsplit

from obstore.store import S3Store

from uring.client.named_rings.errors import BucketError, Overtaken, shown
from uring.client.ring_files.backups.shared.format import CHUNK_BYTES
from uring.client.ring_files.backups.shared.stores import Staging, Store

if TYPE_CHECKING:
    from obstore.store import ClientConfig, RetryConfig


# -- the store -------------------------------------------------------------------------------------

PRUNE_SECONDS = 600
REMEMBER_SECONDS = 3600
THREADS = 16
PAUSES = (0.05, 0.1, 0.2, 0.4, 0.8)
RETRY_SECONDS = 3.0
STALLED_RETRIES = 2
PROBE_NAME = ".probe"
_EXISTS = (HTTPStatus.PRECONDITION_FAILED, HTTPStatus.NOT_MODIFIED)


class BucketStore(Store):
    is_remote = True
    has_late_writes = True
    page_names = 1000
    advice = "check the URL and AWS_ENDPOINT_URL"

    def __init__(self, location: str, heartbeat: Callable[[], None]) -> None:
        super().__init__(location, heartbeat, THREADS)
        self.prune_seconds = PRUNE_SECONDS
        self.remember_seconds = REMEMBER_SECONDS
        self._client = BucketClient(location)
        # An upload shows no progress, so too many of them would be noticed only after a minute.
        self._uploads = Window(NARROWEST_BYTES)
        self._downloads = Window(THREADS * CHUNK_BYTES)
        self._is_probed = False

    def list(self, folder: str = "") -> list[str]:
        return _retry(lambda: self._client.list(folder))

    def read(self, name: str) -> bytes:
        # A whole restore would fail, whereas the next pass continues after a stalled upload.
        for _ in range(STALLED_RETRIES):
            with suppress(Stalled):
                return self._download(name)
        return self._download(name)

    def modified_at(self, name: str) -> float:
        return _retry(lambda: self._client.get(name))[1]

    def write(self, name: str, data: bytes) -> None:
        with _in_turn(self._uploads, name, len(data)) as rate:
            _retry(lambda: self._client.put(name, data, "overwrite", rate))

    def create(self, name: str, data: bytes) -> bool:
        with _in_turn(self._uploads, name, len(data)) as rate:
            # obstore does not repeat a conditional PUT after a timeout.
            return _retry(partial(self._try_create, name, data, rate), seconds=5 * RETRY_SECONDS)

    def delete(self, name: str) -> None:
        with suppress(FileNotFoundError):
            _retry(lambda: self._client.delete(name))

    def sync(self, folder: str) -> None:
        """Do nothing, because a bucket's changes are durable once it has confirmed them."""

    def stage(self, folder: str, number: int) -> Staging:
        return BucketStaging(self, folder)

    def check_publishing(self) -> None:
        # The first PUT may be the one that creates the object.
        if not (self._is_probed or self._refuses_probe() or self._refuses_probe()):
            raise self._lacks_conditional_put("ignores")
        self._is_probed = True

    def _download(self, name: str) -> bytes:
        with _in_turn(self._downloads, name, CHUNK_BYTES):  # its real size is still unknown
            return _retry(lambda: self._client.get(name))[0]

    def _try_create(self, name: str, data: bytes, rate: float) -> bool:
        try:
            self._client.put(name, data, "create", rate)
        except BucketError as error:
            # The reply may be lost, and even a 412 can answer a repetition of our own PUT.
            with suppress(FileNotFoundError):
                return self.read(name) == data
            error.is_temporary |= error.status in _EXISTS
            raise
        return True

    def _refuses_probe(self) -> bool:
        content = b"uring checks that a conditional PUT cannot replace this object.\n"
        try:
            _retry(lambda: self._client.put(PROBE_NAME, content, "create"))
        except BucketError as error:
            if error.status in _EXISTS:
                return True
            if error.is_temporary:
                raise
            self.write(PROBE_NAME, content)  # if this fails too, the condition is not the cause
            raise self._lacks_conditional_put("rejects") from None
        return False

    def _lacks_conditional_put(self, verb: str) -> BucketError:
        return BucketError(
            f"the store of {shown(self.location)} {verb} a conditional PUT (If-None-Match), which "
            "keeps workers from overwriting each other; upgrade it, or use another store"
        )


class BucketStaging:
    """Stages chunks by uploading them under their final names.  They stay if the pass fails."""

    _manifest: tuple[str, bytes]

    def __init__(self, store: BucketStore, folder: str) -> None:
        self._store = store
        self._folder = folder
        self._uploads: deque[Future[None]] = deque()

    def add_chunk(self, name: str, data: bytes) -> None:
        while self._uploads and self._uploads[0].done():
            self._uploads[0].result()
            self._uploads.popleft()
        upload = partial(self._store.write, f"{self._folder}/{name}", data)
        self._uploads.append(self._store.transfers.submit(upload))

    def add_manifest(self, name: str, data: bytes) -> None:
        self._manifest = f"{self._folder}/{name}", data

    def publish(self) -> None:
        for upload in self._uploads:
            self._store.transfers.result(upload)
        if not self._store.create(*self._manifest):
            raise Overtaken

    def discard(self) -> None:
        for upload in self._uploads:
            upload.cancel()


def _in_turn(window: Window, name: str, size: int) -> AbstractContextManager[float]:
    """Return a context manager that delays a transfer until it fits in the ``window``'s limit."""
    return window.transferring(size) if "/" in name else nullcontext(0)


def _retry[T](call: Callable[[], T], seconds: float = RETRY_SECONDS) -> T:
    """Retry temporary errors that obstore does not, such as a 409, for up to ``seconds``."""
    deadline = time.monotonic() + seconds
    for pause in PAUSES:
        try:
            return call()
        except BucketError as error:
            if not error.is_temporary or time.monotonic() >= deadline:
                raise
        time.sleep(pause)
    return call()


# -- requests --------------------------------------------------------------------------------------

# Twice this must be less than the time after which the worker kills a silent child.
SILENCE_SECONDS = 10
"""How long a bucket may be silent before a request times out."""
UPLOAD_SECONDS = 60
"""The shortest timeout for a large upload, during which the bucket sends no data."""
SMALL_BYTES = 1 << 16
SLOWEST_RATE = 9000
"""The slowest upload that does not time out, in bytes per second: two minutes for a chunk."""
SLOWDOWN = 16
"""How many times slower than recent ones an upload may be before it times out."""
TRANSFER_SECONDS = 3600
"""The longest that one request to a bucket may take, even if data keeps trickling in."""
RETRIES: RetryConfig = {
    "max_retries": 8,
    "retry_timeout": timedelta(seconds=12),
    "backoff": {
        "init_backoff": timedelta(milliseconds=50),
        "max_backoff": timedelta(seconds=1),
        "base": 3,
    },
}


class BucketClient:
    """Makes single S3 requests.  The methods raise BucketError or FileNotFoundError."""

    def __init__(self, location: str) -> None:
        self._location = location
        self._connections: dict[float, S3Store] = {}
        """An S3 client for each timeout in use, because obstore has no per-request timeout."""
        self._lock = threading.Lock()

    def list(self, folder: str) -> list[str]:
        with self._needing("s3:ListBucket"):
            found = self._s3.list_with_delimiter(folder or None)
        paths = [*found["common_prefixes"], *(each["path"] for each in found["objects"])]
        # Consoles and some tools store the folder itself as an empty object.
        return [each.rpartition("/")[2] for each in paths if each != folder]

    def get(self, name: str) -> tuple[bytes, float]:
        """Download an object, and return its content and its modification time."""
        # Without the second permission, S3 answers for a missing object with 403.
        permission = "s3:GetObject, and s3:ListBucket (with SSE-KMS, also kms:Decrypt)"
        with self._needing(permission, can_be_missing=True):
            reply = self._s3.get(name)
            # That would otherwise look like a damaged object.
            if not reply.meta["e_tag"] and "html" in reply.attributes.get("Content-Type", ""):
                raise BucketError(
                    f"{shown(self._location)} cannot be used: the reply is a web page; {CONSOLE}"
                )
            modified_at = reply.meta["last_modified"].timestamp()
            return bytes(reply.bytes()), modified_at

    def put(
        self, name: str, data: bytes, mode: Literal["create", "overwrite"], rate: float = 0
    ) -> None:
        """Upload an object.  ``rate``, the recent bytes per second or 0, decides the timeout."""
        with self._needing("s3:PutObject (with SSE-KMS, also kms:GenerateDataKey)"):
            connection = self._s3_with_timeout(_upload_seconds(len(data), rate))
            connection.put(name, data, mode=mode, use_multipart=False)

    def delete(self, name: str) -> None:
        with self._needing("s3:DeleteObject", can_be_missing=True):
            self._s3.delete(name)

    @property
    def _s3(self) -> S3Store:
        return self._s3_with_timeout(SILENCE_SECONDS)

    def _s3_with_timeout(self, silence: float) -> S3Store:
        with self._lock:
            if silence not in self._connections:
                self._connections[silence] = self._connect(silence)
            return self._connections[silence]

    def _connect(self, silence: float) -> S3Store:
        bucket, _, prefix = self._location.partition("//")[2].partition("/")
        options = read_client_options()
        options["read_timeout"] = timedelta(seconds=silence)
        options["connect_timeout"] = timedelta(seconds=SILENCE_SECONDS)
        options["timeout"] = timedelta(seconds=max(silence, TRANSFER_SECONDS))
        endpoint = os.environ.get(endpoint_variable())
        return S3Store(
            bucket,
            prefix=prefix or None,
            config={"endpoint": endpoint} if endpoint else None,
            disable_bulk_delete=True,  # some stores lack it
            client_options=options,
            retry_config=RETRIES,
        )

    @contextmanager
    def _needing(self, permission: str, can_be_missing: bool = False) -> Iterator[None]:
        try:
            yield
        except BucketError:
            raise
        except Exception as error:
            explained = explain(error, self._location, permission)
            # A missing bucket, or a proxy without its store, also answers with 404.
            if can_be_missing and explained.code == "NoSuchKey":
                raise FileNotFoundError(errno.ENOENT, "No such object") from None
            raise explained from None


def _upload_seconds(size: int, rate: float) -> float:
    """Return the timeout for uploading ``size`` bytes, given the recent bytes per second."""
    # It is rounded up, because each value needs its own client.
    if size <= SMALL_BYTES:
        return SILENCE_SECONDS
    needed = size / max(SLOWEST_RATE, rate / SLOWDOWN)
    return UPLOAD_SECONDS * 2.0 ** max(0, math.ceil(math.log2(needed / UPLOAD_SECONDS)))


# -- parallel transfers ----------------------------------------------------------------------------
#
# Limits the parallel transfers to what the link carries in a few seconds.
#
# On a slow link, more of them would only starve each other, until all of them time out.

TARGET_SECONDS = 4.0
"""Parallel transfers are limited so that each takes about this long, well below any timeout."""
NARROWEST_BYTES = 1 << 16
GROWTH = 4
"""The largest factor by which one transfer raises the limit on parallel bytes.  A short burst says
little about a connection's rate."""


class Stalled(BucketError):
    """A transfer has timed out, but a retry may succeed, now that fewer run in parallel."""


class Window:
    """Limits the total bytes of parallel transfers.  A single transfer may exceed the limit."""

    def __init__(self, limit: float) -> None:
        self._limit = limit
        self._running = 0
        self._finished = 0
        self._waiting: deque[object] = deque()
        self._outage: BucketError | None = None
        self._changed = threading.Condition()

    @contextmanager
    def transferring(self, size: int) -> Iterator[float]:
        """Wait for room to transfer ``size`` bytes.  Yield the recent bytes per second, or 0."""
        with self._changed:
            self._wait_for_room(size)
            self._running += size
            finished_before = self._finished
            is_narrowest = self._limit <= NARROWEST_BYTES
            rate = 0 if is_narrowest else self._limit / TARGET_SECONDS
        began = time.monotonic()
        try:
            yield rate
        except BucketError as error:
            if not error.is_temporary or time.monotonic() - began < TARGET_SECONDS:
                raise
            with self._changed:
                self._limit = NARROWEST_BYTES
                if is_narrowest:  # or each waiting transfer would add a timeout of its own
                    self._outage = error
                    self._waiting.clear()
                    raise
            raise Stalled(str(error), error.status, error.code, is_temporary=True) from None
        else:
            with self._changed:
                self._finished += size
                self._adapt(self._finished - finished_before, time.monotonic() - began)
        finally:
            with self._changed:
                self._running -= size
                self._changed.notify_all()

    def _wait_for_room(self, size: int) -> None:
        ticket = object()
        self._waiting.append(ticket)
        try:
            while ticket in self._waiting:
                has_room = not self._running or self._running + size <= self._limit
                if has_room and self._waiting[0] is ticket:
                    return
                self._changed.wait()
            assert self._outage is not None
            raise copy(self._outage)
        finally:
            if ticket in self._waiting:
                self._waiting.remove(ticket)
            self._changed.notify_all()

    def _adapt(self, carried: int, seconds: float) -> None:
        """Adjust the limit on parallel bytes, after ``carried`` bytes have taken ``seconds``."""
        limit = carried * TARGET_SECONDS / max(seconds, TARGET_SECONDS / GROWTH)
        self._limit = max(limit, NARROWEST_BYTES if seconds > TARGET_SECONDS else self._limit)


# -- settings --------------------------------------------------------------------------------------
#
# Checks the ``AWS_`` variables that obstore would ignore, or fail on without an explanation.

_KEYS = ("AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY")
_REGIONS = ("AWS_REGION", "AWS_DEFAULT_REGION")
_ENDPOINTS = ("AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL", "AWS_ENDPOINT")
_OTHERS = ("AWS_SESSION_TOKEN", "AWS_ALLOW_HTTP", "AWS_CA_BUNDLE")
_ROLES = (
    ("AWS_WEB_IDENTITY_TOKEN_FILE", "AWS_ROLE_ARN"),
    ("AWS_CONTAINER_CREDENTIALS_RELATIVE_URI",),
    ("AWS_CONTAINER_CREDENTIALS_FULL_URI", "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE"),
)
"""The groups of environment variables that select an IAM role.  The first that is set wins."""
SET_KEYS = "set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or give the machine a role"


def read_client_options() -> ClientConfig:
    """Check the ``AWS_`` variables, and return obstore's options.  Raises BucketError."""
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
    """Return the name of the environment variable that sets the S3 endpoint."""
    # The precedence is that of Amazon's tools.
    return next(filter(os.environ.get, _ENDPOINTS), "AWS_ENDPOINT_URL")


def has_keys() -> bool:
    return all(map(os.environ.get, _KEYS))


def role_variables() -> tuple[str, ...]:
    """Return the environment variables that select the IAM role, or () if none are set."""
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


# -- errors ----------------------------------------------------------------------------------------
#
# obstore's messages include the store's reply, which can repeat keys and tokens.  So this takes
# only the status, the error's code, a region and a foreign object's name from them.

_REGION = "it is in another region; correct AWS_REGION"
_EXPIRED = "the keys have expired; restart with new ones, or use a role, which renews them"
_TOKEN = "the token is wrong, or belongs to other keys; correct or unset AWS_SESSION_TOKEN"
_FULL = "it is full; raise its quota, or lower backup_keep"
CONSOLE = "check that AWS_ENDPOINT_URL names the store's API, and not its console"
_BY_CODE = {
    "NoSuchBucket": "the bucket does not exist; create it, or correct the URL or AWS_ENDPOINT_URL",
    "NoSuchKey": "the store takes the bucket for an object; remove its name from AWS_ENDPOINT_URL",
    "InvalidBucketName": "the store rejects the bucket's name; correct the URL",
    "AuthorizationHeaderMalformed": _REGION,
    "IllegalLocationConstraintException": _REGION,
    "InvalidRegion": _REGION,
    "InvalidRegionName": _REGION,
    "InvalidAccessKeyId": "the access key is unknown; check AWS_ACCESS_KEY_ID and AWS_ENDPOINT_URL",
    "SignatureDoesNotMatch": "the secret key is wrong; check AWS_SECRET_ACCESS_KEY",
    "InvalidToken": _TOKEN,
    "InvalidTokenId": _TOKEN,
    "ExpiredToken": _EXPIRED,
    "TokenRefreshRequired": _EXPIRED,
    "RequestTimeTooSkewed": "this machine's clock differs from the store's; correct it",
    "InvalidObjectState": "an object is archived; restore it, and remove that lifecycle rule",
    "QuotaExceeded": _FULL,
    "XMinioAdminBucketQuotaExceeded": _FULL,
    "XMinioStorageFull": _FULL,
}
_BY_KMS_CODE = {
    "Disabled": "its KMS key is disabled; enable it",
    "InvalidState": "its KMS key is unavailable; cancel its deletion if one is pending, and "
    "enable it",
    "NotFound": "its KMS key does not exist; check the key's ID and region in the bucket's "
    "encryption settings",
    "InvalidKeyUsage": "its KMS key cannot encrypt objects; give the bucket a symmetric key",
}
_KMS_DENIED = (
    "KMS refuses the use of its encryption key; check that this key is enabled, and allow "
    "kms:GenerateDataKey for writes and kms:Decrypt for reads, in the key's own policy too"
)
_KMS_FAILING = "KMS is failing or overloaded; an S3 Bucket Key reduces the requests to it"
_DENIED_BY_KMS = re.compile(r"\bkms:(GenerateDataKey|Decrypt|Encrypt)|ciphertext refers to")
_BY_REJECTION = {
    "API port": CONSOLE,
    "Content-MD5": "it needs checksums, as for Object Lock; set AWS_CHECKSUM_ALGORITHM=SHA256",
}
_BY_SETUP_FAULT = {
    "redirect without LOCATION": _REGION,
    "InvalidCertificate": "its certificate is not valid here; check the host in AWS_ENDPOINT_URL, "
    "and name a private CA in AWS_CA_BUNDLE",
    "InvalidContentType": "the store does not use TLS; check AWS_ENDPOINT_URL",
}
_BY_NETWORK_FAULT = {
    "dns error": "its host's name is not found; check AWS_ENDPOINT_URL and AWS_REGION",
    "ConnectionRefused": "the connection is refused; check the store and AWS_ENDPOINT_URL",
    "TimedOut": "the request has timed out; check the store and the network",
    "HttpError": "the connection has failed; check the store and the network",
}
_CHECK_ENDPOINT = "check AWS_ENDPOINT_URL and the other AWS_ variables"
_FETCHING_KEYS = re.compile(r"/latest/(api|meta-data)/|/v[12]/credentials|AssumeRole|token file")


def explain(error: Exception, location: str, permission: str) -> BucketError:
    text = str(error)
    status = int(_find(r"status code: (\d{3})", text) or 0)
    code = _find(r"<Code>((?:KMS\.|kms:)?[A-Za-z]{1,50})</Code>", text)
    is_temporary = False
    if cause := _explain_missing_keys(text):
        code = ""  # it is not the store's
    elif code in _BY_CODE:
        cause = _BY_CODE[code]
        if cause == _REGION and (region := _find(r"<Region>([a-z0-9-]{1,30})</Region>", text)):
            cause += f" to {region}"
    elif code.lower().startswith("kms") or _DENIED_BY_KMS.search(text):
        is_temporary = _is_temporary(status, code)
        cause = _KMS_FAILING if is_temporary else _look_up(_BY_KMS_CODE, code) or _KMS_DENIED
    elif status in (HTTPStatus.UNAUTHORIZED, HTTPStatus.FORBIDDEN):
        cause = f"access is denied; check the keys, and give them the permission {permission}"
    elif _is_temporary(status, code):
        is_temporary = True
        cause = "the store is failing or overloaded"
    elif status:
        cause = (
            _look_up(_BY_REJECTION, text) or f"the store has rejected a request; {_CHECK_ENDPOINT}"
        )
    elif key := _find(r'(?s)\nInvalidPath .*? path: (".{0,200}?"),\n', text):
        cause = f"it cannot be listed because of the foreign object {key}; delete that"
    elif not (cause := _look_up(_BY_SETUP_FAULT, text)):
        cause = _look_up(_BY_NETWORK_FAULT, text)
        is_temporary = bool(cause)
    cause = cause or f"its settings or its reply are invalid; {_CHECK_ENDPOINT}"
    cause = cause.replace("AWS_ENDPOINT_URL", endpoint_variable())
    reply = f" ({f'{status} {code}'.strip()})" if status else ""
    message = f"{shown(location)} cannot be used{reply}: {cause}"
    return BucketError(message, status, code, is_temporary, is_full=cause == _FULL)


def _explain_missing_keys(text: str) -> str:
    address = os.environ.get("AWS_CONTAINER_CREDENTIALS_FULL_URI")
    if has_keys() or not (_FETCHING_KEYS.search(text) or (address and f"GET {address}" in text)):
        return ""
    if names := role_variables():
        return f"the role has provided no keys; check {' and '.join(names)}"
    return f"no keys were found, and ~/.aws is not read; {SET_KEYS}"


def _is_temporary(status: int, code: str) -> bool:
    if status >= HTTPStatus.INTERNAL_SERVER_ERROR:
        return status != HTTPStatus.NOT_IMPLEMENTED
    busy = HTTPStatus.REQUEST_TIMEOUT, HTTPStatus.CONFLICT, HTTPStatus.TOO_MANY_REQUESTS
    return status in busy or code in ("RequestTimeout", "KMS.ThrottlingException")


def _find(pattern: str, text: str) -> str:
    found = re.search(pattern, text)
    return found[1] if found else ""


def _look_up(causes: dict[str, str], text: str) -> str:
    return next((cause for sign, cause in causes.items() if sign in text), "")
