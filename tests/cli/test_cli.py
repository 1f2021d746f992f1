"""The command line: what it refuses, how it prints, and what its exit codes say."""

import os
import socket
import subprocess
import sys
from pathlib import Path
from typing import NoReturn

import click
from click.testing import CliRunner
from twisted.trial.unittest import SynchronousTestCase

from contrib import SOURCE
from tests.selection import slow
from tests.support.waiting import WAIT_SECONDS
from uring.cli import exit_codes, output
from uring.cli.commands import backup
from uring.cli.commands.backup import by_progress
from uring.cli.exit_codes import Stop
from uring.cli.main import main
from uring.cli.settings import Settings
from uring.client import local_cluster
from uring.client.calls.keys import KeyCalls
from uring.client.errors import ProtocolError
from uring.core.diagnosis.cluster_view import Outcome, ProbeResult
from uring.core.diagnosis.partitions_and_rings import as_text
from uring.core.recipes.partitions import ranges
from uring.errors import (
    BadRequest,
    Conflict,
    DiskFull,
    NotFound,
    OutcomeUnknown,
    Overloaded,
    PreconditionFailed,
    Unavailable,
    UringError,
)
from uring.raft_node.backup.directory import Draft


class UseTests(SynchronousTestCase):
    def refused(self, *words: str, env: dict[str, str] | None = None) -> str:
        result = CliRunner().invoke(main, words, env=env)
        self.assertEqual(result.exit_code, exit_codes.BAD_USE, result.output)
        return str(result.output)

    def test_endpoints(self) -> None:
        """An endpoint that is no address is refused, from the environment as well."""
        for wrong in ("", ",", "localhost", "a:b", "a:1,b", "a:1/x", "a b:1"):
            self.assertIn("endpoints", self.refused("-e", wrong, "get", "a"), wrong)
        self.assertIn("host:port", self.refused("get", "a", env={"URING_ENDPOINTS": "nowhere"}))

    def test_bad_use(self) -> None:
        """Unknown commands and missing arguments print the usage, and wrong values one line."""
        for words in (("fetch",), ("get",), ("put", "a")):
            self.assertIn("Usage", self.refused(*words), words)
        for words in (
            ("-o", "xml", "get", "a"),
            ("--timeout", "0", "get", "a"),
            ("members", "add", "0"),
            ("members", "add", "x"),
            ("ring", "size", "16777217"),
            ("incident", "--last", "2d"),
            ("put", "a", "b", "--ttl", "1M"),
        ):
            self.assertRegex(self.refused(*words), r"\Auring: Invalid value for .*\n\Z")

    def test_not_utf8(self) -> None:
        """Keys that are not UTF-8 are refused, and so are such values where JSON contains them."""
        for words in (("get", "\udcff"), ("put", "\udcff", "1"), ("cas", "a", "\udcff")):
            self.assertIn("not UTF-8", self.refused("-e", "127.0.0.1:1", *words), words)

    def test_bytes(self) -> None:
        """Any bytes can be stored."""
        stored = []

        async def store(client: KeyCalls, key: str, value: bytes, **more: object) -> int:
            stored.append(value)
            return 1

        self.patch(KeyCalls, "put", store)
        CliRunner().invoke(main, ["-e", "127.0.0.1:1", "put", "a", "\udcff"])
        self.assertEqual(stored, [b"\xff"])

    def test_help(self) -> None:
        """Every command has a help text and an entry in the list."""
        listed = CliRunner().invoke(main, ["-h"]).output
        self.assertIn("unknown outcome", listed)
        context = click.Context(main)
        for name in main.list_commands(context):
            self.assertRegex(listed, rf"(?m)^  {name} +[A-Z]")
            command = main.get_command(context, name)
            assert command is not None
            self.assertTrue(command.help, name)

    def test_completion(self) -> None:
        """The completion scripts and the completion itself work."""
        for shell in ("bash", "zsh", "fish"):
            output = CliRunner().invoke(main, ["completion", shell]).output
            self.assertIn("_URING_COMPLETE", output)
        found = main.shell_complete(click.Context(main), "l")
        self.assertEqual([each.value for each in found], ["list", "lock", "locks", "lease"])

    def test_files(self) -> None:
        """The folder that is printed has the files that the help names."""
        folder = Path(CliRunner().invoke(main, ["files"]).output.strip())
        described = CliRunner().invoke(main, ["files", "--help"]).output
        names = [str(each.relative_to(folder)) for each in folder.rglob("*") if each.is_file()]
        self.assertGreater(len(names), 3)
        self.assertEqual([name for name in names if name not in described], [])


class OptionTests(SynchronousTestCase):
    """Options that every command has."""

    def setUp(self) -> None:
        self.seen: list[Settings] = []

    def settings(self, *words: str, env: dict[str, str] | None = None) -> Settings:
        """Return the settings with which ``uring get`` would run."""

        def remember(settings: Settings) -> NoReturn:
            self.seen.append(settings)
            raise Stop(0)

        self.patch(Settings, "blocking_client", remember)
        result = CliRunner().invoke(main, words, env=env)
        self.assertEqual(result.exit_code, 0, result.output)
        return self.seen[-1]

    def test_places(self) -> None:
        """An option may stand before the command, after it, and after its arguments."""
        given = ("-e", "a:1,b:2", "--json", "--timeout", "3")
        expected = Settings(endpoints=("a:1", "b:2"), output="json", timeout=3.0)
        for words in (
            (*given, "get", "k"),
            ("get", *given, "k"),
            ("get", "k", *given),
            (*given[:2], "get", *given[2:3], "k", *given[3:]),
        ):
            self.assertEqual(self.settings(*words), expected, words)
        self.assertEqual(self.settings("members", "remove", "3", *given), expected)
        self.assertEqual(self.settings("ring", *given), expected)

    def test_precedence(self) -> None:
        """The command line comes first, then the environment, then the configuration file."""
        home = Path(self.mktemp())
        (home / "uring").mkdir(parents=True)
        file = home / "uring" / "config.toml"
        file.write_text('endpoints = ["c:1", "d:1"]\ntoken-file = "t"\noutput = "text"\n')
        env = {"XDG_CONFIG_HOME": str(home), "URING_ENDPOINTS": "", "URING_OUTPUT": ""}
        found = self.settings("get", "k", env=env)
        self.assertEqual(found, Settings(endpoints=("c:1", "d:1"), token_file="t", output="text"))
        env["URING_ENDPOINTS"] = "b:1"
        self.assertEqual(self.settings("get", "k", env=env).endpoints, ("b:1",))
        self.assertEqual(self.settings("get", "k", "-e", "a:1", env=env).endpoints, ("a:1",))
        self.assertEqual(self.settings("--json", "get", "k", env=env).output, "json")
        for wrong in ("endpoint = 1", "endpoints = "):
            file.write_text(wrong)
            self.assertEqual(CliRunner().invoke(main, ["get", "k"], env=env).exit_code, 2)

    @slow
    def test_silent_node(self) -> None:
        """A node that accepts connections is running, so the advice to start it would be wrong."""
        with socket.create_server(("127.0.0.1", 0)) as port:
            endpoint = f"127.0.0.1:{port.getsockname()[1]}"
            words = ["-e", endpoint, "--timeout=0.7", "get", "k"]
            result = CliRunner().invoke(main, words)
        self.assertEqual(result.exit_code, exit_codes.UNAVAILABLE)
        self.assertIn(f"no answer from {endpoint}", result.output)

    def test_version_variable(self) -> None:
        """A variable of the user's own does not turn commands into ``uring --version``."""
        self.settings("get", "k", env={"URING_VERSION": "1"})

    def test_no_clash(self) -> None:
        """No command has an option of its own that is called as one of these."""

        def names(command: click.Command) -> list[str]:
            own = [name for each in command.params for name in each.opts if name[0] == "-"]
            below = command.commands.values() if isinstance(command, click.Group) else ()
            self.assertEqual(len(own), len(set(own)), f"{command.name}: {own}")
            return [*own, *(name for each in below for name in names(each))]

        context = click.Context(main)
        for name in main.list_commands(context):
            command = main.get_command(context, name)
            assert command is not None
            self.assertIn("--endpoint", names(command))

    def test_no_cluster(self) -> None:
        """Where there is no cluster, the answer comes at once and says what to do."""
        self.patch(local_cluster, "clusters", list)
        self.patch(local_cluster, "default_node", tuple)
        for words in (("get", "k"), ("status",), ("members",)):
            result = CliRunner().invoke(main, words, env={"URING_ENDPOINTS": ""})
            self.assertEqual(result.exit_code, exit_codes.UNAVAILABLE)
            for part in ("uring up", "--endpoint", "URING_ENDPOINTS"):
                self.assertIn(part, result.output)


class ImportTests(SynchronousTestCase):
    """The imports of a command decide how long it takes."""

    def imported(self, *words: str, **environment: str) -> set[str]:
        """Return the top-level modules that ``uring`` loads, without those that coverage loads."""
        code = (
            "import atexit, sys; before = set(sys.modules); from uring.cli.main import main\n"
            "atexit.register(lambda: sys.stderr.write('\\n' + ' '.join({*sys.modules} - before)))\n"
            f"main({words!r}, 'uring')"
        )
        done = subprocess.run(
            [sys.executable, "-c", code],
            env={**os.environ, "PYTHONPATH": str(SOURCE), **environment},
            capture_output=True,
            text=True,
            check=False,
        )
        return {name.partition(".")[0] for name in done.stderr.splitlines()[-1].split()}

    @slow
    def test_version_and_completion(self) -> None:
        """Both need click, and nothing else that is installed."""
        heavy = {"twisted", "attrs", "attr", "msgspec", "http", "ssl", "socket", "asyncio"}
        self.assertEqual(self.imported("--version") & heavy, set())
        words = {"COMP_WORDS": "uring l", "COMP_CWORD": "1", "_URING_COMPLETE": "bash_complete"}
        self.assertEqual(self.imported(**words) & heavy, set())

    @slow
    def test_requests(self) -> None:
        """Commands that send a request and print the answer do without Twisted."""
        heavy = {"twisted", "treq", "autobahn", "OpenSSL", "klein", "plyvel", "asyncio"}
        for words in ("get k", "put k v", "del k", "status", "ring", "doctor"):
            loaded = self.imported("-e", "127.0.0.1:1", *words.split())
            self.assertIn("msgspec", loaded)
            self.assertEqual(loaded & heavy, set(), words)


class ReactorTests(SynchronousTestCase):
    """Commands that use Twisted, each in a process of its own."""

    def start(self, *lines: str) -> subprocess.Popen[bytes]:
        """Run these lines as a command."""
        code = (
            "import os, signal, click",
            "from twisted.internet.defer import Deferred",
            "from twisted.internet.task import deferLater",
            "from uring.cli.local_cluster.foreground import in_reactor",
            "signal.signal(signal.SIGHUP, signal.SIG_DFL)",
            "async def work(reactor):",
            *(f"    {line}" for line in lines),
            "in_reactor(work)",
        )
        process = subprocess.Popen(
            [sys.executable, "-c", "\n".join(code)],
            env={**os.environ, "PYTHONPATH": str(SOURCE)},
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
        )
        self.addCleanup(process.communicate)
        self.addCleanup(process.kill)
        return process

    @slow
    def test_signals(self) -> None:
        """A command cleans up after each of these signals, and further ones do not disturb it."""
        for name in ("SIGINT", "SIGTERM", "SIGHUP"):
            process = self.start(
                "await deferLater(reactor, 0)",
                f"os.kill(os.getpid(), signal.{name})",
                "try:",
                "    await Deferred()",
                "finally:",
                f"    os.kill(os.getpid(), signal.{name})",
                "    await deferLater(reactor, 0)",
                "    click.echo('clean')",
            )
            self.assertEqual(process.communicate(timeout=WAIT_SECONDS), (b"clean\n", b""), name)
            self.assertEqual(process.returncode, exit_codes.INTERRUPTED)

    @slow
    def test_closed_pipe(self) -> None:
        """A command ends without a message when nobody reads its output any more."""
        process = self.start("while True: click.echo('x')")
        assert process.stdout is not None
        assert process.stderr is not None
        process.stdout.readline()
        process.stdout.close()
        self.assertEqual(process.stderr.read(), b"")
        self.assertEqual(process.wait(WAIT_SECONDS), 1)


class BackupTests(SynchronousTestCase):
    def test_order(self) -> None:
        """The most up-to-date member is asked first, and nodes that are no members are left out."""

        def found(address: str, node_id: int, index: int, is_member: bool = True) -> ProbeResult:
            nodes = ({"id": node_id, "member": is_member},)
            status = {"id": node_id, "applied_index": index}
            return ProbeResult(address, True, status=status, nodes=nodes)

        gone = ProbeResult("b:1", True, Outcome.REFUSED, "gone")
        results = [found("a:1", 1, 5), gone, found("c:1", 2, 9), found("d:1", 3, 99, False)]
        order, refusals = by_progress(results)
        self.assertEqual((order, list(refusals)), (["c:1", "a:1"], ["b:1", "d:1"]))

    def test_reserve(self) -> None:
        """A backup ends with an error before the disk is full."""
        draft = Draft.beside(Path(self.mktemp()))
        self.addCleanup(draft.discard)
        add = backup.size_counter(draft, lambda size: None)
        add(1)
        self.patch(backup, "RESERVE", 1 << 60)
        self.assertRaises(OSError, add, 1)


class ExitTests(SynchronousTestCase):
    def test_codes(self) -> None:
        """Each kind of refusal has the code that the help lists."""
        expected: dict[type[UringError], int] = {
            NotFound: 1,
            BadRequest: 2,
            Conflict: 3,
            PreconditionFailed: 3,
            Unavailable: 4,
            Overloaded: 4,
            OutcomeUnknown: 5,
            ProtocolError: 5,
            DiskFull: 6,
        }
        for kind, code in expected.items():
            self.assertEqual(exit_codes.code_of(kind("x")), code, kind)


class ShownTests(SynchronousTestCase):
    def shown(self, *rows: tuple[object, ...]) -> list[str]:
        lines: list[str] = []
        self.patch(click, "echo", lines.append)
        output.show_table(rows, "name", "n")
        return lines

    def test_table(self) -> None:
        """Columns are aligned, numbers to the right, and nothing is None."""
        self.assertEqual(
            self.shown(("a", 1), ("bcdef", 100)), ["name     n", "a        1", "bcdef  100"]
        )
        self.assertEqual(self.shown(("a", None), ("b", True)), ["name  n", "a     -", "b     yes"])
        self.assertEqual(self.shown(), ["name  n"])

    def test_control_characters(self) -> None:
        """Control characters are escaped."""
        self.assertEqual(self.shown(("\x1b[2J\n", 1))[1], "\\x1b[2J\\n  1")

    def test_ranges(self) -> None:
        """Neighbouring vnodes are shown as ranges."""
        self.assertEqual(as_text(ranges([])), "")
        self.assertEqual(as_text(ranges([0, 1, 2, 5, 7, 8])), "0-2,5,7-8")
