"""The setup that the blocking and asyncio twins of the example have in common."""

from pathlib import Path

from tests.long.rings import TTL_SECONDS


def database_path(name):
    folder = Path("data", name)
    folder.mkdir(parents=True, exist_ok=True)
    return folder / "items.sqlite3"


def join_options(name, port):
    return {
        "worker": name,
        "directory": Path("data", name, "ring"),
        "listen": "127.0.0.1:0",
        "value": f"http://127.0.0.1:{port}",
        "ttl": TTL_SECONDS,
    }
