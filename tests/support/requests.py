"""One blocking HTTP request, whose response is returned with any status."""

from contextlib import closing
from http.client import HTTPConnection

from tests.support.waiting import WAIT_SECONDS


def request(address, method, path, body=None, headers=(), timeout=WAIT_SECONDS):
    """Return the response and its body.  Raises OSError, HTTPException."""
    with closing(HTTPConnection(address, timeout=timeout)) as connection:
        connection.request(method, path, body, dict(headers))
        response = connection.getresponse()
        return response, response.read()
