"""Starts the programs of the shop, and sends requests to it."""

import json
import os
from http.client import HTTPConnection

from contrib import ROOT, SOURCE
from tests.support.patience import WAIT_SECONDS
from tests.support.programs import Program
from tests.support.waiting import wait_until

SHOP = ROOT / "examples" / "shop"


def environment(directory, **variables):
    """Return variables that lead to no cluster, database or broker of the developer."""
    foreign = ("URING_", "CELERY_", "DJANGO_", "PG")
    return {
        **{name: value for name, value in os.environ.items() if not name.startswith(foreign)},
        "PYTHONPATH": os.pathsep.join(map(str, (SOURCE, ROOT, SHOP))),
        "PYTHONUNBUFFERED": "1",
        "SHOP_DATA": str(directory),
        "URING_UP_DIR": str(directory / "up"),
        **variables,
    }


def ask(port, method, path, form=""):
    """Return the status and the JSON of an answer.  Raises OSError, HTTPException."""
    connection = HTTPConnection("127.0.0.1", port, timeout=WAIT_SECONDS)
    try:
        headers = {"Content-Type": "application/x-www-form-urlencoded"}
        connection.request(method, path, form, headers)
        answer = connection.getresponse()
        is_json = answer.getheader("Content-Type") == "application/json"
        return answer.status, json.load(answer) if is_json else None
    finally:
        connection.close()


def wait_for(what, check):
    """Wait for a condition whose requests fail while the web server is starting."""
    return wait_until(check, what, ignoring=OSError, interval=0.1)


def program(command, variables, log):
    return Program(command, log, env=variables, cwd=log.parent, start_new_session=True)
