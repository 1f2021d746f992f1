"""A member starts at another address only if its operator says that it has moved."""

import re
import shutil
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import patch

from twisted.trial.unittest import TestCase

from contrib.cluster import free_ports
from tests.selection import slow
from tests.support.commands import put
from tests.support.waiting import TEST_SECONDS, until
from uring.core.engine.requests import write
from uring.raft_node.members.member import MemberRecord
from uring.server.embedded import EmbeddedNode, StartFailed
from uring.server.recovery import moved_member


class MoveTestCase(TestCase):
    timeout = TEST_SECONDS

    def setUp(self):
        self.path = Path(self.mktemp()).absolute()
        self.first, self.second, self.new, self.other = (f"127.0.0.1:{it}" for it in free_ports(4))

    def start(self, node_id, address, *options, data=None):
        node = EmbeddedNode(
            *(f"--id={node_id}", f"--endpoint={address}", "--journal-mb=16", *options),
            *(
                f"--data-dir={self.path}/{data or node_id}",
                "--heartbeat-ms=30",
                "--election-ms=300",
            ),
        )
        self.addCleanup(node.stopService)
        node.startService()
        return node

    async def form(self, added_as=None):
        founder = self.start(1, self.first, "--bootstrap")
        await founder.wait_until_ready()
        member = self.start(2, self.second, f"--peer={self.first}")
        await founder.engine.add_member(2, added_as or self.second)
        await until(lambda: len(member.engine.context.raft.conf_state.voters) == 2)
        return founder, member

    async def assert_serves_at(self, node, address):
        await node.wait_until_ready()
        context = node.engine.context
        await until(lambda: context.members[context.id].address == address)
        await write(node.engine, put("a", ""))

    def refusal(self, *arguments, **more):
        return str(self.assertRaises(StartFailed, self.start, *arguments, **more))


class CopyTests(MoveTestCase):
    @slow
    async def test_a_copy_is_refused_at_another_address_and_the_original_still_starts(self):
        _, member = await self.form()
        await member.stopService()
        shutil.copytree(self.path / "2", self.path / "copy")
        self.assertIn(f"was at {self.second}", self.refusal(2, self.new, data="copy"))
        self.assertIn(
            "a copy", self.refusal(2, self.second, "--advertise=127.0.0.2:1", data="copy")
        )
        await self.assert_serves_at(self.start(2, self.second), self.second)


class RecordTests(TestCase):
    def test_only_a_record_with_the_directorys_own_instance_id_binds_it(self):
        directory = SimpleNamespace(identity=SimpleNamespace(node_id=3, instance_id=b"own"))
        others = {1: MemberRecord("a:1", b"a"), 2: MemberRecord("b:1", b"b")}
        for own, expected in (
            ({3: MemberRecord("c:1", b"own")}, "c:1"),
            ({3: MemberRecord("c:1")}, None),  # as an operator has typed it
            ({3: MemberRecord("c:1", b"an earlier disk")}, None),
            ({}, None),
        ):
            with patch.object(moved_member, "members_of", return_value=others | own):
                self.assertEqual(moved_member.recorded_address(directory), expected)


@slow
class MoveTests(MoveTestCase):
    async def test_the_printed_option_confirms_one_move_and_nothing_in_a_later_clone(self):
        _, member = await self.form()
        await member.stopService()
        self.refusal(2, self.new, f"--moved-from={self.first}")
        option = re.search(r"(--moved-from \S+)\. ", self.refusal(2, self.new))[1].split()
        for _ in range(2):
            member = self.start(2, self.new, *option)
            await self.assert_serves_at(member, self.new)
            await member.stopService()
        self.assertIn(f"was at {self.new}", self.refusal(2, self.other, *option))

    async def test_all_members_move_together(self):
        for node in await self.form():
            await node.stopService()
        self.assertRegex(self.refusal(1, self.new), f"--moved-from {self.first}.* --peer HOST:PORT")
        founder = self.start(1, self.new, f"--moved-from={self.first}", f"--peer={self.other}")
        member = self.start(2, self.other, f"--moved-from={self.second}", f"--peer={self.new}")
        await self.assert_serves_at(founder, self.new)
        await self.assert_serves_at(member, self.other)

    async def test_another_spelling_of_the_address_is_no_move(self):
        spelled = self.second.replace("127.0.0.1", "LocalHost")
        _, member = await self.form(added_as=spelled)
        for address in (self.second, spelled, self.second):
            await member.stopService()
            member = self.start(2, self.second, f"--advertise={address}")
            await self.assert_serves_at(member, address)

    async def test_a_wiped_member_that_was_added_again_elsewhere_restarts_there(self):
        founder, member = await self.form()
        await founder.engine.remove_member(2)
        await member.stopService()
        member = self.start(2, self.new, f"--peer={self.first}", data="wiped")
        await founder.engine.add_member(2, self.new)
        await self.assert_serves_at(member, self.new)
        await member.stopService()
        await self.assert_serves_at(self.start(2, self.new, data="wiped"), self.new)

    async def test_the_only_member_moves_freely(self):
        node = self.start(1, self.first, "--bootstrap")
        await node.wait_until_ready()
        await node.stopService()
        await self.assert_serves_at(self.start(1, self.new), self.new)
