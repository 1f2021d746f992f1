"""What a distant store and its network can do to a request."""

from tests.support.buckets.endpoints import sign
from tests.support.buckets.proxy import Reply


def refusal(status, code, details=""):
    body = f"<Error><Code>{code}</Code><Message>Refused.</Message>{details}</Error>"
    return Reply(status, {"content-type": "application/xml"}, body.encode())


SLOW_DOWN = refusal(503, "SlowDown")
CONFLICT = refusal(409, "ConditionalRequestConflict")


def with_short_page(request, keys):
    """Return a listing's request that asks for at most ``keys`` objects."""
    target = f"{request.target.replace('+', '%20')}&max-keys={keys}"  # as a signature spells it
    return request._replace(target=target, headers=sign("GET", request.headers["host"], target))
