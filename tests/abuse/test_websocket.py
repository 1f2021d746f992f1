"""WebSocket abuse over raw sockets: invalid handshakes, forbidden frames and floods."""

import base64
import os
from collections.abc import Sequence
from typing import Any

from twisted.logger import globalLogPublisher

from tests.selection import slow
from tests.support.http import SiteTestCase, WebSocketClient, has_code, has_head, masked, parse
from tests.support.waiting import WAIT_SECONDS
from uring.server.api.site import SWEEP_SECONDS

VERSION = masked(b'{"Version":{"rid":7}}')
CLOSED = 0
SNAKE = "🐍".encode()

Case = tuple[str, list[bytes], Sequence[int]]


def closing(code: int, reason: bytes = b"") -> bytes:
    return masked(code.to_bytes(2) + reason, 0x88)


FRAMES: list[Case] = [
    ("length 2^63-1", [b"\x81\xff" + ((1 << 63) - 1).to_bytes(8) + bytes(4)], [1009]),
    ("length 2^63", [b"\x81\xff" + (1 << 63).to_bytes(8) + bytes(4)], [1002]),
    ("binary 2^62", [b"\x82\xff" + (1 << 62).to_bytes(8) + bytes(4)], [1009]),
    ("unmasked", [b"\x81\x02hi"], [1002]),
    ("unmasked ping", [b"\x89\x00"], [1002]),
    *(
        (f"reserved bits {first:#x}", [masked(b"{}", first)], [1002])
        for first in (0xC1, 0xA1, 0x91, 0xF1)
    ),
    *((f"ping {first:#x}", [masked(b"", first)], [1002]) for first in (0xC9, 0xA9, 0x99)),
    *((f"opcode {n}", [masked(b"", 0x80 | n)], [1002]) for n in (3, 4, 5, 6, 7)),
    *((f"opcode {n}", [masked(b"", 0x80 | n)], [1002]) for n in (11, 12, 13, 14, 15)),
    ("fragmented ping", [masked(b"", 0x09)], [1002]),
    ("fragmented close", [masked(b"", 0x08)], [1002]),
    ("long ping", [masked(b"x" * 126, 0x89)], [1002]),
    ("long close", [masked(b"\x03\xe8" + b"x" * 124, 0x88)], [1002]),
    ("continuation", [masked(b"x", 0x80)], [1002]),
    ("continuation, not final", [masked(b"x", 0x00)], [1002]),
    ("text in a message", [masked(b"a", 0x01), masked(b"b", 0x81)], [1002]),
    ("binary in a message", [masked(b"a", 0x01), masked(b"b", 0x82)], [1002]),
    ("not UTF-8", [masked(b"\xff\xfe")], [1007]),
    ("split character", [masked(SNAKE[:2], 0x01), masked(b"x", 0x80)], [1007]),
    ("unfinished character", [masked(SNAKE[:3])], [1007]),
    ("surrogate", [masked(b"\xed\xa0\x80")], [1007]),
    ("overlong", [masked(b"\xc0\xaf")], [1007]),
    ("close reason", [closing(1000, b"\xff")], [1002, 1007]),
    ("close with one byte", [masked(b"x", 0x88)], [1002]),
    *(
        (f"close code {code}", [closing(code)], [1002])
        for code in (0, 999, 1004, 1005, 1006, 1015, 1016, 2999, 5000, 65535)
    ),
    ("short length in 2 bytes", [b"\x81\xfe\x00\x05" + bytes(4) + b"short"], [1002]),
    ("short length in 8 bytes", [b"\x81\xff" + (200).to_bytes(8) + bytes(4) + b"x" * 200], [1002]),
    ("compressed", [masked(b"\xaa\x56\x2a", 0xC1)], [1002]),
]

HANDSHAKES: list[tuple[str, dict[str, str], Sequence[int]]] = [
    *(
        (f"Origin {origin}", {"Origin": origin}, [403])
        for origin in (
            "https://evil.example",
            "null",
            "http://localhost.evil",
            "http://127.0.0.1:1",
            "http://127.0.0.1",
            "file://",
        )
    ),
    *(
        (f"Host {host}", {"Host": host}, [403, 421])
        for host in ("evil.example", "localhost.evil.example", "127.0.0.1.nip.io", "0x7f.1")
    ),
    ("no key", {"Sec_WebSocket_Key": ""}, [400]),
    ("short key", {"Sec_WebSocket_Key": "short"}, [400]),
    ("key with a hole", {"Sec_WebSocket_Key": "dGhlIHNhbXBs ZSBub25jZQ=="}, [400]),
    ("version 8", {"Sec_WebSocket_Version": "8"}, [400, 426]),
    ("version 12", {"Sec_WebSocket_Version": "12"}, [400, 426]),
    ("version 99", {"Sec_WebSocket_Version": "99"}, [400, 426]),
    ("version x", {"Sec_WebSocket_Version": "x"}, [400, 426]),
    ("upgrade to another", {"Upgrade": "h2c"}, [400, 426]),
    ("no upgrade asked", {"Connection": "close"}, [400, 426]),
    ("long headers", {"X": "y" * 40_000}, [400, 431, CLOSED]),
]


class HandshakeTests(SiteTestCase):
    """Asking for a WebSocket."""

    async def test_table(self) -> None:
        """Each invalid handshake is refused with its status code, and other clients are served."""
        for name, headers, codes in HANDSHAKES:
            try:
                _, response = await self.handshake(**headers)
            except IndexError:  # closed without an answer
                self.assertIn(CLOSED, codes, name)
            else:
                self.assertIn(response.code, codes, name)
                self.assertTrue(has_code(response), name)
            await self.alive()
        self.assertEqual(len(self.site.websockets.open), 0)
        self.assertEqual(self.flushLoggedErrors(), [])

    async def test_two_keys(self) -> None:
        """A handshake with two Sec-WebSocket-Key headers is refused."""
        key = base64.b64encode(os.urandom(16)).decode()
        lines = (
            "GET /uring HTTP/1.1",
            "Host: localhost",
            "Upgrade: websocket",
            "Connection: Upgrade",
            "Sec-WebSocket-Version: 13",
            f"Sec-WebSocket-Key: {key}",
            f"Sec-WebSocket-Key: {key}",
            "\r\n",
        )
        client = await self.connect()
        client.write("\r\n".join(lines).encode())
        received = await client.until(lambda data: b"\r\n\r\n" in data)
        self.assertEqual(parse(received).code, 400)

    async def test_handshake_without_end(self) -> None:
        """A connection with an unfinished handshake is closed after five seconds."""
        client = await self.connect()
        client.write(b"GET /uring HTTP/1.1\r\nHost: localhost\r\nUpgrade: websocket\r\n")
        await self.alive()
        for _ in range(6):
            self.clock.advance(SWEEP_SECONDS)
        self.assertEqual(await client.until_closed(), b"")

    async def test_extensions(self) -> None:
        """No extension is accepted, and malformed offers are refused or ignored."""
        for offer in (
            "permessage-deflate",
            "permessage-deflate; client_max_window_bits=15; server_no_context_takeover",
            "permessage-brotli, permessage-bzip2",
        ):
            _, response = await self.handshake(Sec_WebSocket_Extensions=offer)
            self.assertEqual(response.code, 101, offer)
            self.assertNotIn("sec-websocket-extensions", response.headers)
        for offer in ("permessage-deflate; client_max_window_bits=99", "; ; =", ",,,"):
            _, response = await self.handshake(Sec_WebSocket_Extensions=offer)
            self.assertIn(response.code, (101, 400), offer)
            self.assertNotIn("sec-websocket-extensions", response.headers)


class FrameTests(SiteTestCase):
    """Frames that RFC 6455 forbids, and floods of those that it allows."""

    async def closed(self, name: str, data: list[bytes], codes: Sequence[int]) -> None:
        socket = await self.websocket()
        for part in data:
            socket.raw.write(part)
        ended = socket.raw.until(lambda received: socket.close_code is not None)
        ended.addTimeout(
            WAIT_SECONDS, self.reactor, lambda *ignored: self.fail(f"{name}: not closed")
        )
        await ended
        self.assertIn(socket.close_code, codes, name)
        socket.raw.transport.abortConnection()  # type: ignore[union-attr]
        await socket.raw.until_closed()

    @slow
    async def test_table(self) -> None:
        """Each forbidden frame closes only its own connection, with the expected close code."""
        witness = await self.websocket()
        for name, data, codes in FRAMES:
            await self.closed(name, data, codes)
            reply = await witness.ask({"Version": {"rid": 1}})
            self.assertEqual(reply["rid"], 1, name)
        self.assertEqual(self.engine.applied, 0)
        self.assertEqual(self.flushLoggedErrors(), [])

    @slow
    async def test_too_large(self) -> None:
        """A message above the size limit is refused, whether it has one frame or many."""
        limit = self.limits.message_bytes
        await self.closed("one", [b"\x81\xff" + (limit + 1).to_bytes(8) + bytes(4)], [1009])
        size = limit // 1000 + 1
        pieces = [masked(b" " * size, 0x01), *[masked(b" " * size, 0x00)] * 1000]
        await self.closed("many", [b"".join(pieces)], [1009])

    @slow
    async def test_empty_fragments(self) -> None:
        """An endless message of empty fragments closes the connection."""
        flood = masked(b"", 0x01) + masked(b"", 0x00) * 100_000
        await self.closed("empty", [flood], [1008])
        await self.alive()

    async def test_after_close(self) -> None:
        """Commands that follow a close frame are ignored."""
        socket = await self.websocket()
        put = masked(b'{"Put":{"rid":1,"key":"k","store":"v"}}')
        socket.raw.write(closing(1000) + put)
        await socket.raw.until(lambda received: socket.close_code is not None)
        socket.raw.write(put)
        await socket.raw.until_closed()  # the client does not close: the node does, in a second
        self.assertEqual(self.engine.applied, 0)

    async def test_binary(self) -> None:
        """A binary frame gets an error reply, and the connection stays open."""
        socket = await self.websocket()
        socket.raw.write(masked(VERSION, 0x82))
        self.assertEqual((await socket.receive(2))[1]["code"], 400)
        self.assertEqual((await socket.ask({"Version": {"rid": 2}}))["rid"], 2)

    @slow
    async def test_flood(self) -> None:
        """A flood of pings or messages is answered in full, while other clients are served."""
        socket = await self.websocket()
        socket.raw.write(masked(b"", 0x89) * 10_000)
        await self.alive()
        await socket.raw.until(lambda received: received.count(b"\x8a\x00") >= 10_000)
        socket.raw.write(VERSION * 10_000)
        await self.alive()
        await self.until_answered(socket, 10_000)

    async def until_answered(self, socket: WebSocketClient, count: int) -> None:
        await socket.raw.until(lambda received: received.count(b'"rid":7') >= count)


class TextTests(SiteTestCase):
    """Texts that make no sense get an error reply; the socket lives."""

    TEXTS = (
        b"[" * 100_000,
        b'{"Get":' * 5000 + b"1" + b"}" * 5000,
        b'{"Get":{"rid":' + b"9" * 5000 + b',"key":"k"}}',
        b'{"Get":{"rid":1e999,"key":"k"}}',
        b'{"Get":{"rid":-0.0,"key":"k"}}',
        b'{"Get":{"rid":NaN,"key":"k"}}',
        b"Infinity",
        b'{"Get":{"rid":1,"key":"\\ud800"}}',
        b'{"Put":{"rid":1,"key":"k","store":"\\udfff"}}',
        b"\xef\xbb\xbf{}",
        b"null",
        b"[]",
        b'{"Get":{"rid":1,"key":"k"}} {}',
        b'{"Get":{"rid":true,"key":"k"}}',
        b'{"Put":{"rid":1,"key":["k"],"store":"v"}}',
        b'{"Get":{"rid":1,"key":""}}',
    )

    async def test_table(self) -> None:
        """Each invalid message gets an error reply, and the connection stays usable."""
        socket = await self.websocket()
        for text in self.TEXTS:
            reply = await socket.ask(text)
            self.assertEqual(reply["code"], 400, text[:60])
            self.assertTrue(reply["error"]["detail"])
            self.assertEqual((await socket.ask({"Version": {"rid": 3}}))["rid"], 3)
        self.assertEqual(self.engine.applied, 0)
        self.assertEqual(self.flushLoggedErrors(), [])


class LogTests(SiteTestCase):
    """The log lines that unauthenticated clients can cause."""

    @slow
    async def test_pongs_and_bad_frames(self) -> None:
        """Unsolicited pongs, invalid frames and invalid handshakes are not logged at any level.

        A line with the headers of a handshake would hold the client's token.
        """
        lines: list[str] = []

        def observe(event: dict[str, Any]) -> None:
            ours = str(event.get("log_namespace")).startswith(("uring", "autobahn"))
            if ours:
                lines.append(str(event.get("log_format")))

        observer: Any = observe
        globalLogPublisher.addObserver(observer)
        self.addCleanup(globalLogPublisher.removeObserver, observer)
        sockets = [await self.websocket() for _ in range(5)]
        for socket in sockets:
            socket.raw.write(masked(b"x", 0x8A) * 100 + b"\x81\x02hi")
            await self.handshake(Sec_WebSocket_Key="!")
        for socket in sockets:
            await socket.raw.until_closed()
        self.assertEqual(lines, [])

    async def test_http_1_0(self) -> None:
        """A handshake over HTTP/1.0 is refused."""
        client = await self.connect()
        client.write(
            b"GET /uring HTTP/1.0\r\nHost: localhost\r\nUpgrade: websocket\r\n"
            b"Connection: Upgrade\r\nSec-WebSocket-Version: 13\r\n"
            b"Sec-WebSocket-Key: AAAAAAAAAAAAAAAAAAAAAA==\r\n\r\n"
        )
        self.assertEqual(parse(await client.until(has_head)).code, 426)
