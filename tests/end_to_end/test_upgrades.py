"""Processes of two versions in one cluster, upgraded one by one."""

from contrib import RaftClient, UringServer
from contrib.cluster import free_ports
from tests.end_to_end.base import ProcessTestCase
from tests.selection import slow
from uring.raft_node.members.cluster_version import VERSION

NEWER = VERSION + 1


class Program(UringServer):
    """A node whose program supports another cluster version than this tree."""

    version = VERSION

    def command(self) -> list[str]:
        """Return the words that start the node; modules that use the version are imported later."""
        words = super().command()
        place = words.index("-m")
        program = (
            f"import runpy, uring.raft_node.members.cluster_version as it; "
            f"it.VERSION = {self.version}; "
            f"runpy.run_module({words[place + 1]!r}, run_name='__main__')"
        )
        return [*words[:place], "-c", program, *words[place + 2 :]]


@slow
class UpgradeTests(ProcessTestCase):
    """Three members that are stopped and started with a newer program, one after the other."""

    def programs(self, version: int) -> list[Program]:
        ports = free_ports(3)
        found = []
        for node_id, port in enumerate(ports, 1):
            program = Program(
                node_id,
                port,
                bootstrap=node_id == 1,
                peers=[f"127.0.0.1:{other}" for other in ports if other != port],
                data_dir=self.directory / f"raft-leveldb-{node_id}",
                log_file=self.directory / f"node-{node_id}.log",
                reactor=self.reactor,
            )
            program.version = version
            found.append(program)
        self.servers.extend(found)
        self.clients.extend(
            RaftClient(port, host="127.0.0.1", reactor=self.reactor) for port in ports
        )
        return found

    async def form(self, programs: list[Program]) -> None:
        for program in programs:
            program.start()
        founder = self.clients[0]
        for node_id in (2, 3):

            async def register(node_id: int = node_id) -> bool:
                await founder.register(node_id)
                return True

            await self.until(register)

    async def agree_on(self, version: int) -> bool:
        """Return whether every node says that the cluster has ``version``."""
        return {(await client.status())["cluster_version"] for client in self.clients} == {version}

    async def waits_for(self, client: RaftClient, nodes: list[int]) -> None:
        """Wait until ``client`` says that the cluster version stays because of ``nodes``."""

        async def found() -> bool:
            return (await client.status())["cluster_version_waits_for"] == nodes  # type: ignore[no-any-return]

        await self.until(found)

    async def upgrade(self, program: Program, version: int) -> None:
        await program.stop()
        program.version = version
        program.start()

    async def test_one_by_one(self) -> None:
        """A cluster goes on while its nodes are upgraded, and has the new version at the end."""
        programs = self.programs(VERSION)
        await self.form(programs)
        await self.until(lambda: self.agree_on(VERSION))
        for number, program in enumerate(programs):
            client = self.clients[number]
            await self.upgrade(program, NEWER)
            await self.leader(*self.clients)
            await client.put(f"during {number}", "written")
            if number < 2:
                await self.waits_for(client, [each.node_id for each in programs[number + 1 :]])
        await self.until(lambda: self.agree_on(NEWER))

    async def test_no_way_back(self) -> None:
        """After that an older program does not start, and says which one would."""
        programs = self.programs(NEWER)
        await self.form(programs)
        await self.until(lambda: self.agree_on(NEWER))
        older = programs[2]
        await older.stop()
        older.version = VERSION
        older.start()
        self.assertNotIn(await older.ended(), (0, None))
        self.assertIn("start the newer uring", older.output())
        await self.upgrade(older, NEWER)
        await self.clients[2].wait_until_up()
        await self.leader(*self.clients)
        await self.clients[2].put("back", "again")

    async def test_newer_than_this(self) -> None:
        """A newer program works in a cluster of this one: its version waits for the others."""
        programs = self.programs(VERSION)
        await self.form(programs)
        await self.upgrade(programs[1], NEWER)
        await self.leader(*self.clients)
        await self.clients[1].put("from", "the future")
        state = await self.clients[1].status()
        self.assertEqual(state["cluster_version_waits_for"], [1, 3])
        self.assertTrue(await self.agree_on(VERSION))
