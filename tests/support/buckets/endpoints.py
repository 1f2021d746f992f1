"""The address of an S3 server, and the settings that lead a process there."""

import os
import secrets
from contextlib import closing, contextmanager
from http import HTTPStatus
from http.client import HTTPConnection
from pathlib import Path
from unittest import mock

from attrs import frozen
from botocore.auth import S3SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials
from obstore.store import S3Store

from tests.support.waiting import WAIT_SECONDS

HOST = "127.0.0.1"
REGION = "us-east-1"
ACCESS_KEY = "dummy-access-key"
SECRET_KEY = "dummy-secret-key"


def without_aws(variables):
    return {name: value for name, value in variables.items() if not name.startswith("AWS_")}


def sign(method, host, target):
    """Return the headers for a request without a body."""
    request = AWSRequest(method, f"http://{host}{target}", headers={"Host": host})
    S3SigV4Auth(Credentials(ACCESS_KEY, SECRET_KEY), "s3", REGION).add_auth(request)
    return dict(request.headers)


@frozen
class Endpoint:
    port: int
    authority: Path | None = None
    """The certificate of the CA, if the server uses TLS."""

    @property
    def url(self):
        return f"{'https' if self.authority else 'http'}://{HOST}:{self.port}"

    def variables(self):
        trust = (
            {"AWS_CA_BUNDLE": str(self.authority)} if self.authority else {"AWS_ALLOW_HTTP": "true"}
        )
        return {
            "AWS_ENDPOINT_URL": self.url,
            "AWS_REGION": REGION,
            "AWS_ACCESS_KEY_ID": ACCESS_KEY,
            "AWS_SECRET_ACCESS_KEY": SECRET_KEY,
            "NO_PROXY": HOST,
            **trust,
        }

    def environment(self):
        """Return this process's variables, without the developer's own ``AWS_`` settings."""
        return without_aws(os.environ) | self.variables()

    @contextmanager
    def selected(self):
        """Lead this process here.  A store reads the variables at its first request."""
        with mock.patch.dict(os.environ, self.environment(), clear=True):
            yield self

    def create_bucket(self):
        """Return the name of a new bucket."""
        name = f"bucket-{secrets.token_hex(6)}"
        with closing(HTTPConnection(HOST, self.port, timeout=WAIT_SECONDS)) as connection:
            headers = sign("PUT", f"{HOST}:{self.port}", f"/{name}")
            connection.request("PUT", f"/{name}", headers=headers)
            reply = connection.getresponse()
            if reply.status != HTTPStatus.OK:
                raise OSError(f"the bucket cannot be created: {reply.read()}")
        return name

    def objects(self, url):
        """Return an obstore store for s3://BUCKET/PREFIX, which bypasses uring."""
        bucket, _, prefix = url.removeprefix("s3://").partition("/")
        return S3Store(
            bucket,
            prefix=prefix or None,
            endpoint=self.url,
            region=REGION,
            access_key_id=ACCESS_KEY,
            secret_access_key=SECRET_KEY,
            client_options={"allow_http": True},
        )
