"""A service whose pages name their worker, and that can also play another site."""

import os
from urllib.parse import parse_qs

from uring.integrations.asgi import SessionRouter

WORKER = os.environ["WORKER"]


async def api(scope, receive, send):
    if scope["type"] == "http":
        (page,) = parse_qs(scope["query_string"].decode()).get("html", [f"served by {WORKER}"])
        headers = [(b"content-type", b"text/html"), (b"cache-control", b"no-store")]
        await send({"type": "http.response.start", "status": 200, "headers": headers})
        await send({"type": "http.response.body", "body": page.encode()})


app = SessionRouter(api, "visits", cookie="worker", samesite=os.environ["SAMESITE"])
