"""A site that requires tokens, and callers with each role."""

import json
from functools import partial
from typing import Any

from tests.core.auth.permissions import ADMIN, NOBODY, READ, WRITE
from tests.support.commands import put
from tests.support.http import Response, SiteTestCase, WebSocketClient, complete, has_head, parse
from uring.core.auth import tokens
from uring.core.auth.tokens import Token, digest
from uring.core.engine.requests import update
from uring.core.keyspace.commands import Grant

ROLES = (NOBODY, READ, WRITE, ADMIN)
TENANT = "tenant"
WHO = (*ROLES, TENANT)


class AccessTestCase(SiteTestCase):
    """A site with a token for each role; ``tokens`` holds their texts."""

    async def setUp(self) -> None:  # type: ignore[override]
        await super().setUp()
        self.tokens = {
            who: f"{number:016x}.secret-of-{who}" for number, who in enumerate(WHO) if number
        }
        if self.protect_at_once:
            await self.protect()

    protect_at_once = True

    async def protect(self) -> None:
        for who in (ADMIN, READ, WRITE, TENANT):
            name, _, secret = self.tokens[who].partition(".")
            role: Any
            role, prefixes = (WRITE, ("p/",)) if who == TENANT else (who, ())
            token = Token(name, digest(secret), role, prefixes, who)
            await update(self.engine, tokens.QUERY, partial(tokens.add, token=token))

    def do(self, command: Any) -> Any:
        results: list[Any] = []
        self.engine.submit([command], results.extend)
        return results[0]

    def lease_with(self, key: str) -> int:
        lease: int = self.do(Grant(60_000)).id
        self.do(put(key, "1", lease))
        return lease

    def bearer(self, who: str) -> dict[str, str]:
        return {} if who == NOBODY else {"Authorization": f"Bearer {self.tokens[who]}"}

    async def head(self, method: str, path: str, body: Any, who: str) -> Response:
        """Ask, and return what the head of the answer says; a stream would never end."""
        text = b"" if body is None else body if isinstance(body, bytes) else json.dumps(body)
        text = text if isinstance(text, bytes) else text.encode()
        fields = {"Host": f"127.0.0.1:{self.number}", "Content-Length": str(len(text))}
        lines = "".join(f"{k}: {v}\r\n" for k, v in {**fields, **self.bearer(who)}.items())
        client = await self.connect()
        client.write(f"{method} {path} HTTP/1.1\r\n{lines}\r\n".encode() + text)
        found = parse(await client.until(has_head))
        if "content-length" in found.headers and method != "HEAD":
            found = parse(await client.until(complete))
        assert client.transport is not None
        client.transport.abortConnection()  # type: ignore[attr-defined]
        await client.until_closed()
        return found

    async def socket(self, who: str, protocol: str = "KV", by_header: bool = True) -> Any:
        client, response = await self.handshake(**(self.bearer(who) if by_header else {}))
        self.assertEqual(response.code, 101)
        socket = WebSocketClient(client, client.received.index(b"\r\n\r\n") + 4)
        await socket.ask({"Select": {"rid": 0, "protocol": protocol}})
        return socket

    def contents(self) -> Any:
        """Return the state, without the numbers of batches: the log refuses some revocations."""
        values = {key: value for key, value in self.engine.state._values.items() if key[:1] != b"b"}
        return values, dict(self.engine.known)


class TokenTestCase(AccessTestCase):
    async def add_token(self, role, *prefixes):
        who = f"{len(self.tokens) + 10:016x}"
        self.tokens[who] = f"{who}.password"
        token = Token(who, digest("password"), role, prefixes, who)
        await update(self.engine, tokens.QUERY, partial(tokens.add, token=token))
        return who
