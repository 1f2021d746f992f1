"""Counts the requests and socket messages of each query.  It needs no framework."""

import json
import os
from collections import Counter

counts = Counter()


def count(query):
    if query:
        counts[query] += 1
    return json.dumps({"count": counts[query], "pid": os.getpid()})


async def api(scope, receive, send):
    if scope["type"] == "http":
        await send({"type": "http.response.start", "status": 200, "headers": []})
        await send({"type": "http.response.body", "body": count(scope["query_string"]).encode()})
    elif scope["type"] == "websocket":
        await receive()
        await send({"type": "websocket.accept"})
        while (await receive())["type"] == "websocket.receive":
            await send({"type": "websocket.send", "text": count(scope["query_string"])})
