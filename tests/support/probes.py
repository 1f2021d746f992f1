"""Asks a worker's health port."""

import httpx

from tests.support.waiting import WAIT_SECONDS


def probe(port, path):
    """Return the status and the problems, or None if nothing listens."""
    try:
        response = httpx.get(
            f"http://127.0.0.1:{port}{path}", timeout=WAIT_SECONDS, trust_env=False
        )
    except httpx.ConnectError:
        return None
    return response.status_code, response.json()["problems"] if response.status_code != 404 else []
