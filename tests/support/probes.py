"""Asks a worker's health port."""

import httpx


def probe(port, path):
    """Return the status and the problems, or None if nothing listens."""
    try:
        response = httpx.get(f"http://127.0.0.1:{port}{path}", timeout=30, trust_env=False)
    except httpx.ConnectError:
        return None
    return response.status_code, response.json()["problems"] if response.status_code != 404 else []
