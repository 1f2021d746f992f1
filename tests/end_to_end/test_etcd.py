"""etcd's own client, etcdctl, uses a node of uring."""

import shutil

from twisted.internet.utils import getProcessOutputAndValue
from twisted.trial.unittest import SkipTest

from contrib.cluster import free_ports
from tests.end_to_end.base import START_SECONDS, ProcessTestCase
from tests.selection import slow
from tests.support.nodes import FROM_REVISION_1

ETCDCTL = shutil.which("etcdctl")
TXN = b'value("greeting") = "hello"\n\nput greeting goodbye\n\n\n'


class EtcdctlTests(ProcessTestCase):
    async def etcdctl(self, command: str) -> str:
        """Run a command, which must succeed, and return what it prints."""
        assert ETCDCTL is not None
        out, err, code = await getProcessOutputAndValue(
            ETCDCTL,
            [f"--endpoints=127.0.0.1:{self.port}", *command.split()],
            env={"ETCDCTL_API": "3", "PATH": "/usr/bin:/bin"},
            stdinBytes=TXN,
        )
        self.assertEqual((code, err), (0, b""), command)
        return str(out.decode())

    @slow
    async def test_commands(self) -> None:
        """Keys, transactions, leases and locks work, and print what they print with etcd."""
        if ETCDCTL is None:
            raise SkipTest("etcdctl is not installed (Debian: apt install etcd-client)")
        (self.port,) = free_ports(1)
        cluster = self.cluster(1, f"--etcd=127.0.0.1:{self.port}", FROM_REVISION_1)
        await cluster.start(START_SECONDS)
        for command, expected in (
            ("put greeting hello", "OK\n"),
            ("get greeting", "greeting\nhello\n"),
            ("get --prefix g -w fields", '"Count" : 1\n'),
            ("txn", "SUCCESS\n\nOK\n"),
            ("get greeting --print-value-only", "goodbye\n"),
            ("lease grant 60", "lease 0000000000a00001 granted with TTL(60s)\n"),
            ("put leased 1 --lease=a00001", "OK\n"),
            ("lease revoke a00001", "lease 0000000000a00001 revoked\n"),
            ("get leased", ""),
            ("lock jobs echo held", "held\n"),
            ("del greeting", "1\n"),
        ):
            self.assertIn(expected, await self.etcdctl(command), command)

        async def is_listed() -> bool:
            urls = f"http://{cluster.servers[0].address}, http://127.0.0.1:{self.port}, false"
            return await self.etcdctl("member list") == f"1, started, node-1, {urls}\n"

        await self.until(is_listed)
