"""Requests to the example, and its environment."""

import json
from http.client import HTTPConnection

from contrib import ROOT
from tests.long.shop.processes import environment as shop_environment
from tests.support.patience import WAIT_SECONDS

TRIALS = ROOT / "examples" / "trials"


def environment(directory, **variables):
    found = shop_environment(directory, TRIALS_DATA=str(directory))
    found.pop("DATABASE_URL", None)
    return found | variables


def ask(port, method, path, **body):
    """Return the status and the body of an answer.  Raises OSError, HTTPException."""
    connection = HTTPConnection("127.0.0.1", port, timeout=WAIT_SECONDS)
    try:
        connection.request(method, path, json.dumps(body), {"Content-Type": "application/json"})
        answer = connection.getresponse()
        return answer.status, answer.read().decode()
    finally:
        connection.close()
