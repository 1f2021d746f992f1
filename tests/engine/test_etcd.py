"""The engine on etcd: tokens of other processes, members that fail, and errors."""

from __future__ import annotations

import os
import sys
from collections.abc import Sequence
from pathlib import Path
from typing import Any

from twisted.internet.defer import Deferred
from twisted.internet.task import Clock
from twisted.internet.utils import getProcessOutputAndValue
from twisted.trial.unittest import SynchronousTestCase

from contrib.certificates import Authority
from tests.engine.contract import EventRecorder, until
from tests.engine.test_engines import EtcdTestCase, make_engine
from tests.etcd_clients.servers import Server, cluster, locate
from tests.integration.base import free_ports
from uring.auth import tokens
from uring.client import Client
from uring.client.transport import Answer, Request
from uring.engine.requests import read, update, write
from uring.errors import (
    Forbidden,
    NotSupported,
    OutcomeUnknown,
    Overloaded,
    Unavailable,
    UringError,
)
from uring.etcd_engine import engine as engines
from uring.etcd_engine.address import parse
from uring.etcd_protocol import messages as m
from uring.keyspace.commands import Once, Put, Range
from uring.watch import Watch


class AddressTests(SynchronousTestCase):
    def test_parse(self) -> None:
        """An address has one or more endpoints, and perhaps a prefix."""
        found = parse("etcd://a:2379,b:2379")
        self.assertEqual((found.endpoints, found.prefix), (("a:2379", "b:2379"), b"/uring/"))
        found = parse("etcds://a:2379/teams/x")
        self.assertEqual((found.endpoints, found.prefix), (("https://a:2379",), b"/teams/x/"))
        found = parse("etcds://a:2379?ca=x.pem&cert=c.pem&key=c.key")
        self.assertEqual((found.ca, found.certificate), ("x.pem", ("c.pem", "c.key")))
        for wrong in ("etcd://a:1?ca=x", "etcds://a:1?cert=x", "etcds://a:1?x=y"):
            self.assertRaises(ValueError, parse, wrong)
        for wrong in ("a:2379", "etcd://", "etcd://a", "etcd://a:1,", "http://a:2379"):
            self.assertRaises(ValueError, parse, wrong)


class SlowTransport:
    """Answers when the test does."""

    def __init__(self) -> None:
        self.answers: list[Deferred[Answer]] = []

    async def ask(self, request: Request) -> Answer:
        self.answers.append(Deferred())
        return await self.answers[-1]


class CatchUpTests(SynchronousTestCase):
    def test_newest_tokens(self) -> None:
        """Each caller gets the tokens of a read that began after its call, or an error at once."""
        transport: Any = SlowTransport()
        engine = engines.EtcdEngine(parse("etcd://a:1"), Clock(), transport)
        first, *others = (engine.catch_up() for _ in range(3))
        transport.answers[0].callback(Answer.of(200, b"{}"))
        self.successResultOf(first)
        self.assertNoResult(others[0])
        others.append(engine.catch_up())
        transport.answers[1].errback(Unavailable("no endpoint can serve"))
        for each in others:
            self.failureResultOf(each, Unavailable)
        self.assertEqual(len(transport.answers), 2)


class SharedEtcdTests(EtcdTestCase):
    async def test_tokens(self) -> None:
        """A request that was checked with older tokens is checked again, and has no effect."""
        engine, other = await self.start_engine(), await self.start_engine()
        token = tokens.Token("0" * 16, tokens.digest("secret"), "admin")
        await update(other, tokens.QUERY, lambda found: tokens.add(found, token))
        asked: list[Any] = []

        def check(requests: Sequence[Any]) -> list[UringError | None]:
            asked.extend(requests)
            return [Forbidden("a token is required") for _ in requests]

        requests: list[tuple[Any, Any]] = [
            (engine.submit, Put(b"ka", b"x")),
            (engine.query, Range(b"ka")),
        ]
        for ask, request in requests:
            engine.access.revision = 0  # as if this engine had not seen the token yet
            answers: Deferred[Sequence[Any]] = Deferred()
            ask([request], answers.callback, check=check)
            (result,) = await answers
            self.assertEqual((type(result), asked.pop()), (Forbidden, request))
        self.assertTrue(engine.access.required)
        (found,) = await read(other, Range(b"ka"))
        self.assertEqual(found.items, ())

    async def test_compacted(self) -> None:
        """A watch whose changes were compacted begins with the present keys, if it can."""
        engine = await self.start_engine()
        first, *_, last = await write(engine, *(Put(b"ka", b"%d" % n) for n in range(5)))
        request = m.CompactionRequest(last.revision, physical=True)
        await engine.calls.call("kv/compaction", request, m.Response)
        recorder, other = EventRecorder(), EventRecorder()
        watch = Watch(
            prefix=b"ka", start=first.revision, read_snapshot=lambda view: iter([([1], True)])
        )
        engine.watch(watch, recorder)
        engine.watch(Watch(prefix=b"ka", start=first.revision), other)
        await until(lambda: recorder.snapshots and other.error)  # type: ignore[arg-type]
        self.assertEqual(recorder.compactions, [(last.revision, last.revision)])

    async def test_progress(self) -> None:
        """A client without events learns that its watch works, also for the channel uring."""
        engine = await self.start_engine()
        await write(engine, Put(b"ka", b""))
        recorders = [EventRecorder(), EventRecorder()]
        for prefix, recorder in zip((b"k", b""), recorders, strict=True):
            engine.watch(Watch(prefix=prefix, progress=1.0), recorder)
        await until(lambda: all(each.marks for each in recorders))
        for each in recorders:
            self.assertGreaterEqual(each.marks[0], each.begun)

    async def test_overload(self) -> None:
        """Requests beyond a limit are refused, and those before it are carried out."""
        engine = await self.start_engine()
        self.patch(engines, "REQUESTS_MAX", 3)
        writes = [Deferred.fromCoroutine(write(engine, Put(b"k%d" % n, b""))) for n in range(4)]
        await self.assertFailure(writes.pop(), Overloaded)
        for each in writes:
            await each
        await write(engine, Put(b"ka", b""))

    async def test_waiting_writes(self) -> None:
        """Writes that have waited too long for others of the same key are all refused."""
        engine = await self.start_engine()
        self.patch(engines, "TIMEOUT_SECONDS", -1.0)
        writes = [Deferred.fromCoroutine(write(engine, Put(b"ka", b""))) for _ in range(900)]
        for each in writes:
            await self.assertFailure(each, Unavailable)

    async def test_not_supported(self) -> None:
        """Idempotency keys, members and backups are refused with an error of their own."""
        engine = await self.start_engine()
        once = Once("a", Put(b"ka", b"x"))
        await self.assertFailure(Deferred.fromCoroutine(write(engine, once)), NotSupported)  # type: ignore[arg-type]
        await self.assertFailure(engine.add_member(1, None), NotSupported)
        self.assertRaises(NotSupported, engine.begin_backup)


class TlsTests(EtcdTestCase):
    def setUp(self) -> None:
        if (program := locate("etcd")) is None:
            super().setUp()  # which skips the test
        directory = Path(self.mktemp()).absolute()
        authority = Authority.create(directory)
        self.files = (
            authority.path,
            *(authority.issue("node", "127.0.0.1").with_suffix(it) for it in (".pem", ".key")),
        )
        port, peer = free_ports(2)
        self.url = f"https://127.0.0.1:{port}"
        options = {
            "data-dir": directory / "data",
            "listen-client-urls": self.url,
            "advertise-client-urls": self.url,
            "listen-peer-urls": f"http://127.0.0.1:{peer}",
            "client-cert-auth": "true",
            "trusted-ca-file": self.files[0],
            "cert-file": self.files[1],
            "key-file": self.files[2],
        }
        words = [f"--{name}={value}" for name, value in options.items()]
        server = Server([str(program), *words], directory / "log", port)
        server.start()
        self.addCleanup(server.kill)

    async def test_certificates(self) -> None:
        """Engine, client and `uring copy` show the certificate that etcd requires."""
        ca, cert, key = self.files
        address = f"{self.url.replace('https', 'etcds')}?ca={ca}&cert={cert}&key={key}"
        engine = make_engine(address)
        self.addCleanup(engine.stop)
        engine.start()
        await until(engine.is_current)
        await write(engine, Put(b"ka", b"x"))
        async with Client(address) as client, client.lock("jobs", witness=True) as lock:
            self.assertEqual(await client.get("a"), "x")
            self.assertTrue(lock.is_held)
        words = [sys.executable, "-m", "uring", "copy", address, address, "a"]
        done = await getProcessOutputAndValue(words[0], words[1:], env=os.environ)
        self.assertEqual(done[2], 0, done)


class MemberFailureTests(EtcdTestCase):
    def setUp(self) -> None:
        if locate("etcd") is None:
            super().setUp()  # which skips the test
        directory = Path(self.mktemp()).absolute()
        directory.mkdir(parents=True)
        running = cluster("etcd", directory, 3)
        self.servers = running.__enter__()
        self.addCleanup(running.__exit__, None, None, None)

    async def test_member_fails(self) -> None:
        """When the member in use fails, requests and watches continue at another one."""
        engine, recorder = await self.start_engine(), EventRecorder()
        engine.watch(Watch(prefix=b"k"), recorder)
        await until(lambda: recorder.begun > 0)
        written = []
        for number in range(40):
            if number == 20:
                used = engine.transport.endpoint
                next(each for each in self.servers if each.endpoint == used).kill()
            try:
                await write(engine, Put(b"k%02d" % number, b"x"))
                written.append(b"k%02d" % number)
            except OutcomeUnknown:
                pass
        (found,) = await read(engine, Range(b"k", b"l"))
        self.assertLessEqual({*written}, {item.name for item in found.items})
        await until(lambda: len(recorder.events) >= len(found.items))  # type: ignore[arg-type]
        self.assertEqual([each.name for each in recorder.events], [it.name for it in found.items])
