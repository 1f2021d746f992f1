"""Reads everything that a cluster has stored, through the routes that all releases have."""

import json
from urllib.request import ProxyHandler, Request, build_opener

TIMEOUT_SECONDS = 60
_opener = build_opener(ProxyHandler({}))
"""Building one loads the system's certificates, which costs far more than a request."""


def request(address, token, method, path, body=None, headers=None):
    """Return the body of the response.  Raises HTTPError."""
    data = body if body is None or isinstance(body, bytes) else json.dumps(body).encode()
    authorization = {"Authorization": f"Bearer {token}"} if token else {}
    sent = Request(f"http://{address}{path}", data, authorization | (headers or {}), method=method)
    with _opener.open(sent, timeout=TIMEOUT_SECONDS) as response:
        return response.read()


def call(*arguments, **options):
    """Like :func:`request`, for a response in JSON."""
    return json.loads(request(*arguments, **options) or "null")


def contents(address, token):
    def get(path):
        return call(address, token, "GET", path)

    def only(found, *names):
        return {name: found.get(name) for name in names}

    page, handoffs = get("/kv?limit=1000"), get("/mring/handoff?count=1000")
    leases = {item.get("lease") for item in page["items"]} - {None, 0}
    unfinished = handoffs["handoffs"]
    transfers = [each for each in unfinished if each["state"] == "transferring"]
    return {
        "revision": page["revision"],
        "keys": [only(i, "key", "value", "created", "revision", "lease") for i in page["items"]],
        "leases": [only(get(f"/lease/{lease}"), "id", "ttl", "keys") for lease in sorted(leases)],
        "ring": only(
            get("/mring/node?format=ranges"), "revision", "size", "strategy", "replicas", "nodes"
        ),
        "workers": [only(each, "node", "address", "alive") for each in handoffs["nodes"]],
        "handoffs": [only(each, "vnode", "owner", "target") for each in unfinished],
        "transfers": [only(h, "vnode", "owner", "target", "began") for h in transfers],
        "tokens": sorted(get("/tokens"), key=lambda each: each["id"]),
    }
