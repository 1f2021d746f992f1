"""Requests to the example, and its environment."""

import json

from contrib import ROOT
from tests.support import programs
from tests.support.requests import request

TRIALS = ROOT / "examples" / "trials"


def environment(directory):
    return programs.environment(directory, TRIALS_DATA=str(directory))


def ask(port, method, path, **body):
    """Return the status and the body of an answer.  Raises OSError, HTTPException."""
    headers = {"Content-Type": "application/json"}
    answer, text = request(f"127.0.0.1:{port}", method, path, json.dumps(body), headers)
    return answer.status, text.decode()
