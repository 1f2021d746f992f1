"""No program sends a token unencrypted, except to loopback or to an address with http://."""

import contextlib
import os
import re
import signal
import socket
import sys
from pathlib import Path

from twisted.trial.unittest import SkipTest, SynchronousTestCase

from contrib import ROOT
from contrib.certificates import Authority
from contrib.cluster import free_ports
from tests.client.default_address import SECRET, TOKEN
from tests.selection import slow
from tests.support.programs import Program, children, environment, find_node, python
from tests.support.waiting import WAIT_SECONDS

ELSEWHERE = "0.0.0.0"
"""It is no loopback address, but Linux connects it to this machine."""
CASES = {
    (ELSEWHERE, False): "TLS",
    ("127.0.0.1", True): "TLS",
    (f"http://{ELSEWHERE}", True): "plain",
}
"""How a token travels, by the host and by whether the program has a CA."""
TLS_HANDSHAKE = b"\x16\x03"
ADDRESS = "ADDRESS"

BLOCKING = "from uring.client.sync import Client; Client().get('a')"
ASYNCIO = """
import asyncio
from uring.client.asyncio import Client
asyncio.run(Client().get("a"))
"""
TWISTED = """
from twisted.internet.task import react
from uring.client import Client
async def main(reactor):
    await Client(reactor=reactor).get("a")
react(main)
"""
WITNESS = """
import asyncio
from uring.client.asyncio import Client
from uring.client.witness.program import seconds
async def main():
    client = Client()
    order = dict(lease=7, ttl=600, silent_for=None, on_stuck=None)
    # This process is late with its renewal, so the witness sends one.
    watched = client.witness.watch(lambda: None, [seconds() + 100, 0, 0], **order)
    await asyncio.Event().wait()
asyncio.run(main())
"""
RAFT_CLIENT = """
import sys
from twisted.internet.task import react
from contrib import RaftClient
async def main(reactor):
    host, _, port = sys.argv[1].removeprefix("http://").partition(":")
    await RaftClient(int(port), host=host, scheme="http://" * ("/" in sys.argv[1])).status()
react(main)
"""
URING = python("-m", "uring")
OWN_NODES = "it connects only to the nodes that it has started on loopback"
ENTRANCES = {
    "contrib/chaos_commands.py": OWN_NODES,
    "contrib/clients.py": [python("-c", RAFT_CLIENT, ADDRESS)],
    "contrib/cluster.py": OWN_NODES,
    "contrib/cluster_status.py": OWN_NODES,
    "contrib/scripts.py": [python(ROOT / "bin/monitor", ADDRESS)],
    "examples/counters/main.py": [python(ROOT / "bin/mring-node", "a", "--cluster", ADDRESS)],
    "examples/javascript/cluster.js": "count.js runs it",
    "examples/javascript/connection.js": "it gets its URL from cluster.js",
    "examples/javascript/count.js": [["node", ROOT / "examples/javascript/count.js"]],
    "examples/javascript/worker.js": "count.js runs it",
    "examples/jobs.py": [python(ROOT / "examples/jobs.py", "jobs.db", ADDRESS)],
    "examples/tasks.py": [python(ROOT / "examples/tasks.py", ADDRESS)],
    "src/uring/cli/commands/bench.py": [[*URING, "bench", "--count=1"]],
    "src/uring/cli/local_cluster/cluster.py": OWN_NODES,
    "src/uring/cli/settings.py": [[*URING, "get", "a"], [*URING, "-e", ADDRESS, "doctor"]],
    "src/uring/client/asyncio.py": [python("-c", ASYNCIO)],
    "src/uring/client/sync/__init__.py": [python("-c", BLOCKING)],
    "src/uring/client/twisted.py": [python("-c", TWISTED)],
    "src/uring/client/witness/program.py": [python("-c", WITNESS)],
    "src/uring/integrations/celery/configuration.py": "it passes its settings to the client",
    "src/uring/integrations/django/configuration.py": "it passes its settings to configure()",
    "src/uring/testing/node.py": OWN_NODES,
}
"""Each file that chooses where a token goes, with the commands that reach it, or a reason."""
CHOOSES = re.compile(
    r"(?<!class )\b(Rest|Raft)?Client\((?![)\"'.]|\w+=)|(=|return) configure\((?!app)"
    r"|\.token_for\(|accessToken|HTTP/1\.1\\r\\nHost: \{name\}"
)
FOLDERS = ("bin", "contrib", "examples", "src")


def transport_of(connection):
    """Return "TLS", or "plain" once the token has arrived."""
    connection.settimeout(WAIT_SECONDS)
    received = connection.recv(1 << 16)
    if received.startswith(TLS_HANDSHAKE):
        return "TLS"
    # Node.js sends its token only after the WebSocket's handshake.
    return "plain" if SECRET.encode() in received or b"user-agent: node" in received else received


def kill_witness(parent):
    """It would outlive its parent, and keep trying to revoke the lease."""
    with contextlib.suppress(OSError):
        for each in children(parent):
            os.kill(each, signal.SIGKILL)


class CompletenessTests(SynchronousTestCase):
    def test_each_file_that_chooses_where_a_token_goes_has_a_case(self):
        found = {
            path.relative_to(ROOT).as_posix()
            for folder in FOLDERS
            for path in (ROOT / folder).rglob("*")
            if path.is_file() and path.suffix in ("", ".py", ".js")
            if CHOOSES.search(path.read_text("utf-8", "replace"))
        }
        self.assertEqual(found, set(ENTRANCES))


@slow
class TokenTransportTests(SynchronousTestCase):
    def setUp(self):
        if sys.platform != "linux":
            raise SkipTest(f"only Linux connects {ELSEWHERE} to this machine")
        self.folder = Path(self.mktemp()).absolute()
        self.ca = Authority.create(self.folder).path

    def transports(self, command):
        """Run the command in all cases at the same time, each against a listener of its own."""
        with contextlib.ExitStack() as stack:
            listeners = {}
            for (host, has_ca), port in zip(CASES, free_ports(len(CASES)), strict=True):
                listener = stack.enter_context(socket.create_server(("127.0.0.1", port)))
                listener.settimeout(WAIT_SECONDS)
                listeners[host, has_ca] = listener
                (folder := self.folder / str(port)).mkdir()
                address = f"{host}:{port}"
                variables = environment(folder, URING_ENDPOINTS=address, URING_TOKEN=TOKEN)
                variables |= {"URING_CA": str(self.ca)} if has_ca else {}
                words = [address if each == ADDRESS else each for each in command]
                program = Program(words, folder / "log", cwd=folder, env=variables)
                stack.callback(kill_witness, stack.enter_context(program).pid)
            return {
                case: transport_of(stack.enter_context(listener.accept()[0]))
                for case, listener in listeners.items()
            }

    def check(self, is_chosen):
        for file, commands in ENTRANCES.items():
            if is_chosen(file) and not isinstance(commands, str):
                for command in commands:
                    self.assertEqual(self.transports(command), CASES, command)

    def test_the_clients_the_witness_and_the_command_protect_the_token(self):
        self.check(lambda file: file.startswith("src/"))

    def test_every_other_python_program_protects_the_token(self):
        self.check(lambda file: not (file.startswith("src/") or file.endswith(".js")))

    def test_every_javascript_program_protects_the_token(self):
        find_node()
        self.check(lambda file: file.endswith(".js"))
