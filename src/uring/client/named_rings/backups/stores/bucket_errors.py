"""Names the cause of a failed request.

obstore's messages include the store's reply, which can repeat keys and tokens.  So this takes only
the status, the error's code, a region and a foreign object's name from them.
"""

from __future__ import annotations

import os
import re
from http import HTTPStatus

from uring.client.named_rings.backups.stores.bucket_settings import (
    SET_KEYS,
    endpoint_variable,
    has_keys,
    role_variables,
)
from uring.client.named_rings.errors import BucketError
from uring.client.named_rings.folders.tree import shown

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
    return BucketError(message, status, code, is_temporary)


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
