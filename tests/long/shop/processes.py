"""Starts the programs of the shop, and sends requests to it."""

import json
import os

from contrib import ROOT, SOURCE
from tests.support import programs
from tests.support.requests import request
from tests.support.waiting import wait_until

SHOP = ROOT / "examples" / "shop"


def environment(directory):
    paths = os.pathsep.join(map(str, (SOURCE, ROOT, SHOP)))
    return programs.environment(directory, PYTHONPATH=paths, SHOP_DATA=str(directory))


def ask(port, method, path, form=""):
    """Return the status and the JSON of an answer.  Raises OSError, HTTPException."""
    headers = {"Content-Type": "application/x-www-form-urlencoded"}
    answer, body = request(f"127.0.0.1:{port}", method, path, form, headers)
    is_json = answer.getheader("Content-Type") == "application/json"
    return answer.status, json.loads(body) if is_json else None


def wait_for(what, check):
    """Wait for a condition whose requests fail while the web server is starting."""
    return wait_until(check, what, ignoring=OSError, interval=0.1)


def program(command, variables, log):
    return programs.Program(command, log, env=variables, cwd=log.parent, start_new_session=True)
