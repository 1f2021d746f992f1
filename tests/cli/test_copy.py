"""The command ``uring copy``, between two nodes."""

import json
import os
import sys
from collections.abc import Iterator
from typing import Any
from unittest.mock import Mock

import treq
from twisted.internet.utils import getProcessOutputAndValue
from twisted.trial.unittest import SynchronousTestCase, TestCase

from tests.selection import slow
from tests.server.api.etcd.base import b64
from tests.support.nodes import FROM_REVISION_1
from tests.support.waiting import TEST_SECONDS
from uring.cli import exit_codes
from uring.cli.commands.copy import Copy
from uring.cli.etcd_client import EtcdClient
from uring.cli.settings import Settings
from uring.core.etcd_protocol.messages import KeyValue
from uring.errors import BadRequest, NotSupported
from uring.testing import TestingNode, start_node

ALL = {"key": "AA==", "range_end": "AA=="}


class InterruptedSource:
    """Has one key; Ctrl-C is pressed after it was read, and then the key is deleted."""

    is_interrupted = False

    def pages(self, prefix: bytes) -> Iterator[list[Any]]:
        if not self.is_interrupted:
            yield [KeyValue(key=b"a", mod_revision=5)]
            self.is_interrupted = True
            raise KeyboardInterrupt
        yield []


class Target:
    def __init__(self) -> None:
        self.keys: set[bytes] = set()

    def put(self, prefix: bytes, items: Any) -> None:
        self.keys |= {each.key for each in items}

    def delete(self, prefix: bytes, keys: Any) -> None:
        self.keys -= set(keys)


class RepeatedCopyTests(SynchronousTestCase):
    def test_interrupted(self) -> None:
        """A key that an interrupted pass has copied is deleted if it does not exist any more."""
        source: Any = InterruptedSource()
        target: Any = Target()
        copy = Copy(source, target, b"", b"")
        self.assertRaises(KeyboardInterrupt, copy.run)
        self.assertEqual(target.keys, {b"a"})
        copy.run()
        self.assertEqual(target.keys, set())

    def test_refused(self) -> None:
        """A key that the target refuses is named, and the others of its batch are copied."""

        class Source:
            def pages(self, prefix):
                yield [KeyValue(key=key, mod_revision=5) for key in (b"a", b"large", b"z")]

        class SmallTarget(Target):
            def put(self, prefix, items):
                if any(each.key == b"large" for each in items):
                    raise BadRequest("too large")
                super().put(prefix, items)

        target = SmallTarget()
        copy = Copy(Source(), target, b"", b"")
        copy.run()
        self.assertEqual((target.keys, copy.refused), ({b"a", b"z"}, {b"large": "too large"}))


class RevisionTests(SynchronousTestCase):
    def test_etcd_gets_no_futile_writes_towards_a_revision_from_the_clock(self) -> None:
        target = EtcdClient(Settings(), "etcd://127.0.0.1:1", None)
        self.patch(target, "call", Mock(side_effect=NotSupported("unknown method")))
        self.patch(target, "put", Mock(side_effect=AssertionError))
        reason = target.raise_revision(Mock(revision=6 * 10**12), seconds=1)
        self.assertIn("only uring nodes can skip that far", reason)


class CopyTests(TestCase):
    timeout = TEST_SECONDS

    async def node(self) -> TestingNode:
        node = await start_node(FROM_REVISION_1)
        self.addCleanup(node.stop)
        return node

    async def ask(self, node: TestingNode, path: str, **request: Any) -> Any:
        url = f"http://{node.etcd}/v3/{path}"
        return await (await treq.post(url, json=request, persistent=False)).json()

    async def copy(self, *words: str) -> tuple[str, int]:
        """Run the command.  Return its output and its exit code."""
        out, err, code = await getProcessOutputAndValue(
            sys.executable, ["-m", "uring", "copy", *words], env=dict(os.environ)
        )
        return (out + err).decode(), code

    @slow
    async def test_copy(self) -> None:
        """All keys with the prefix are copied, except those with a lease."""
        source, target = await self.node(), await self.node()
        lease = (await self.ask(source, "lease/grant", TTL=60))["ID"]
        large = b64("x" * 400_000)
        for number in range(7):
            await self.ask(source, "kv/put", key=b64(f"a{number}"), value=large)
        for number in range(150):
            await self.ask(source, "kv/put", key=b64(f"b{number:03}"), value="")
        await self.ask(source, "kv/put", key=b64("b"), lease=lease)
        await self.ask(source, "kv/put", key=b64("c"))
        await self.ask(target, "kv/put", key=b64("d"))
        for prefix, leased in (("a", 0), ("b", 1)):
            text, code = await self.copy(source.etcd, f"http://{target.etcd}", prefix)
            self.assertEqual(code, exit_codes.OK, text)
            self.assertIn(f'"leased":{leased}', text)
        found = (await self.ask(target, "kv/range", **ALL))["kvs"]
        names = [b64(f"a{number}") for number in range(7)]
        names += [b64(f"b{number:03}") for number in range(150)]
        self.assertEqual([item["key"] for item in found], [*names, b64("d")])
        self.assertEqual([item.get("value") for item in found[:8]], [large] * 7 + [None])

    @slow
    async def test_tokens(self) -> None:
        """The revision of the target is raised, and owners of partitions are left out."""
        source, target = await self.node(), await self.node()
        for _ in range(20):
            await self.ask(source, "kv/put", key=b64("partitions/jobs/count"), value=b64("1"))
        last = await self.ask(source, "kv/put", key=b64("partitions/jobs/owners/1/0"))
        text, _ = await self.copy(source.etcd, target.etcd, "partitions/")
        expected = {"copied": 1, "leased": 0, "owners": 1, "fencing_tokens_begin_anew": False}
        self.assertEqual(json.loads(text), expected)
        stored = await self.ask(target, "kv/put", key=b64("a"))
        self.assertGreater(int(stored["header"]["revision"]), int(last["header"]["revision"]))
        self.assertGreater(int((await self.ask(target, "lease/grant", TTL=60))["ID"]), 2**32)

    @slow
    async def test_beyond_the_clock(self) -> None:
        """A revision that a later restore would not reach is refused."""
        answer = await self.ask(await self.node(), "maintenance/raise-revision", revision=2**51)
        self.assertIn("check that it is right", answer["message"])

    async def test_no_data_of_uring(self) -> None:
        """etcd:// is not silently taken for an empty cluster if other programs have keys there."""
        source, target = await self.node(), await self.node()
        await self.ask(source, "kv/put", key=b64("a"))
        text, code = await self.copy(f"etcd://{source.etcd}", target.etcd)
        self.assertEqual(code, exit_codes.NOT_FOUND, text)

    @slow
    async def test_wrong_address(self) -> None:
        """An address that does not serve etcd's API is refused with the reason."""
        node = await self.node()
        text, code = await self.copy(node.etcd, "nowhere")
        self.assertEqual(code, exit_codes.BAD_USE)
        text, code = await self.copy(node.endpoint, node.etcd)
        self.assertNotEqual(code, exit_codes.OK)
        self.assertNotIn("Traceback", text)
