"""The reads for which the blocking client waits: the first ones of an object, and of a process."""

from contrib.cluster import free_ports
from tests.client.host_programs import HostTestCase
from tests.selection import slow


@slow
class FirstReadTests(HostTestCase):
    async def test_settings_in_a_child(self):
        await self.check("""
            from uring.client.sync import Client
            client = Client(address, timeout=WAIT_SECONDS)
            client.put("forked/a", "1")
            started = client.settings("forked/", decode=int).start()
            lazy = client.settings("forked/", decode=int, lazy=True)
            assert (started["a"], lazy["a"], lazy.is_current) == (1, 1, True)
            def read():
                client.put("forked/a", "2")
                assert (started.get("a"), dict(lazy)) == (2, {"a": 2})
            in_child(read)
        """)

    async def test_lazy_settings_after_close(self):
        await self.check("""
            from uring.client.sync import Client
            client = Client(address, timeout=WAIT_SECONDS)
            lazy = client.settings("closed/", lazy=True)
            assert "a" not in lazy
            client.close()
            client.put("closed/a", "1")
            assert lazy["a"] == "1"
        """)

    async def test_node_of_a_test(self):
        """Objects from the time of the import read from the node of a test, and then go back."""
        await self.check("""
            from uring.client.sync import Client
            from uring.testing.node import fresh_node
            client = Client(address, timeout=WAIT_SECONDS).follow_test_node()
            client.put("tested/a", "real")
            started = client.settings("tested/").start()
            jobs = client.partitions("tested", count=2)
            assert jobs.count == 2
            with fresh_node():
                assert dict(started) == {}
                assert client.partitions("tested", count=3).count == jobs.count == 3
            assert (started["a"], jobs.count) == ("real", 2)
        """)

    async def test_lazy_settings_without_a_cluster(self):
        script = """
            from uring.client.sync import Client
            from uring.errors import Unavailable
            lazy = Client(address, timeout=0.1).settings("config/", lazy=True)
            for _ in range(2):
                try:
                    lazy.get("a")
                except Unavailable:
                    continue
                raise AssertionError("a default is no value")
        """
        await self.check(script, address=f"127.0.0.1:{free_ports(1)[0]}")

    async def test_lazy_settings_for_asyncio_start_without_a_cluster(self):
        await self.check("""
            import asyncio
            from uring.client.asyncio import Client
            from uring.errors import Unavailable
            from uring.testing.node import fresh_node
            async def main(node):
                client = Client(timeout=WAIT_SECONDS)
                await client.put("config/a", "1")
                lazy = Client(timeout=0.5).settings("config/", lazy=True)
                with node.unreachable():
                    await lazy.start()
                    try:
                        lazy.get("a")
                    except Unavailable:
                        pass
                    else:
                        raise AssertionError("a default is no value")
                assert (await anext(lazy.changes()), lazy["a"]) == ({"a"}, "1")
            with fresh_node() as node:
                asyncio.run(main(node))
        """)

    async def test_number_of_a_partition(self):
        await self.check("""
            from uring.client.sync import Client
            client = Client(address, timeout=WAIT_SECONDS)
            jobs = client.partitions("first", count=1)
            assert jobs.number("user-7") == 0
            def read():
                client.partitions("first").resize(1000)
                assert jobs.number("user-7") == 581
            in_child(read)
        """)
