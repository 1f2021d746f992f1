"""The command line with files, variables and text as users have them."""

import io
import json
import os
import re
import shutil
import sys
from pathlib import Path
from unittest import TestCase

from click.testing import CliRunner
from twisted.trial.unittest import SynchronousTestCase

import uring
from tests.selection import slow
from tests.utils.inputs.forms import saved_forms
from uring.cli import exit_codes, output
from uring.cli.common_options import OPTIONS
from uring.cli.init.certificates import new_authority
from uring.cli.main import main
from uring.cli.progress import progress_bar
from uring.cli.settings import Settings
from uring.client import local_cluster
from uring.client.calls.keys import KeyCalls
from uring.client.configuration import configure
from uring.client.results import Item
from uring.client.sync import Client
from uring.core.keyspace.limits import VALUE_BYTES_MAX
from uring.errors import Unauthorized
from uring.server.config_file import variables
from uring.server.options import Options
from uring.utils.inputs.misspellings import VARIABLES, unknown_variables

TOKEN = "0123456789abcdef.secret"
ODD = "a\x1b[31m\x1b]0;title\x07\r\x9b\u202eé\tb\nc"


class CommandTestCase(SynchronousTestCase):
    """Runs ``uring get`` with a home directory of its own, and keeps the settings that it used."""

    def setUp(self):
        self.home = Path(self.mktemp()).absolute()
        (self.home / ".config/uring").mkdir(parents=True)
        self.file = self.home / ".config/uring/config.toml"
        clean = {name: value for name, value in os.environ.items() if name[:4] == "PATH"}
        self.patch(os, "environ", {**clean, "HOME": str(self.home), "URING_ENDPOINTS": "a:1"})
        connect = Settings.blocking_client

        def blocking_client(settings):
            self.settings, self.token = settings, settings.token_for(settings.nodes)
            return connect(settings)

        async def look(client, key, **options):
            return Item(key, ODD, 1, 1)

        self.patch(Settings, "blocking_client", blocking_client)
        self.patch(KeyCalls, "get", look)

    def uring(self, *words, code=0, stdin=None, **env):
        result = CliRunner().invoke(main, words, stdin, env=env, catch_exceptions=False)
        self.assertEqual(result.exit_code, code, result.output)
        return result.output


class SettingsFileTests(CommandTestCase):
    def test_forms(self):
        """The settings and the token can be saved in any form, with units and with ~."""
        tokens = saved_forms(TOKEN + "\n")
        text = 'timeout = "2m"\ntoken-file = "~/token"\nendpoints = "a:1"\n'
        for name, data in saved_forms(text).items():
            self.file.write_bytes(data)
            (self.home / "token").write_bytes(tokens[name])
            self.uring("get", "k")
            self.assertEqual((self.settings.timeout, self.token), (120, TOKEN), name)

    def test_named_file(self):
        """URING_SETTINGS names another file, whose paths can begin with its folder."""
        other = self.home / "admin.toml"
        self.assertIn("No such file", self.uring("get", "k", code=2, URING_SETTINGS=str(other)))
        other.write_text('token-file = "${config_dir}/token"\nendpoints = "a:1"')
        (self.home / "token").write_text(TOKEN)
        self.uring("get", "k", URING_SETTINGS="~/admin.toml")
        self.assertEqual(self.token, TOKEN)

    def test_python_client(self):
        """The Python clients read their variables in the same way."""
        (self.home / "token").write_bytes(saved_forms(TOKEN + "\n")["UTF-16"])
        os.environ.update(URING_TOKEN_FILE="~/token", URING_TIMEOUT="1m")
        found = configure(["http://a:1, https://b:2"], None, None, True, True, None, None)
        self.assertEqual((found.token, found.timeout), (TOKEN, 60))
        self.assertEqual(found.endpoints, ("a:1", "https://b:2"))

    def test_mistakes(self):
        """An error is one line that names the file and the line."""
        del os.environ["URING_ENDPOINTS"]
        for line, cause in {
            "endpoints = 8080": "is not an endpoint",
            "endpoints = true": "must be a string",
            'endpoint = "a:1"': "did you mean 'endpoints'?",
            "endpoints = a:1": "put strings in quotes",
            'timeout = "soon"': "is not a duration",
            'output = "xml"': "'xml'",
            'token-file = "~/none"\nendpoints = "a:1"': "is not a readable file",
        }.items():
            self.file.write_text(f"# settings\n{line}\n")
            output = self.uring("get", "k", code=2)
            self.assertRegex(output, rf"\Auring: .*{re.escape(str(self.file))}, line 2\b.*\n\Z")
            self.assertIn(cause, output)

    def test_output_format_may_be_in_capitals(self):
        self.file.write_text('output = "TEXT"\n')
        self.assertEqual(self.uring("get", "k"), ODD + "\n")  # a pipe's default is JSON
        self.file.write_text('output = "JSON"\n')
        self.assertEqual(json.loads(self.uring("get", "k"))["value"], ODD)

    def test_help(self):
        """The help works even if the file is wrong."""
        self.file.write_text("wrong")
        self.assertIn("Usage", self.uring("--help"))


class TokenTests(CommandTestCase):
    def setUp(self):
        super().setUp()
        del os.environ["URING_ENDPOINTS"]
        for name in ("stored", "variable", "option"):
            (self.home / name).write_text(name)
        for name in ("ca", "other"):
            (self.home / f"{name}.pem").write_bytes(new_authority(name).certificate_pem)
        shutil.copy(self.home / "ca.pem", self.home / "copy.pem")
        self.configure('endpoints = ["https://a:1", "b:1"]', 'ca = "~/ca.pem"')

    def configure(self, *lines):
        self.file.write_text("\n".join(['token-file = "~/stored"', *lines]))

    def sent(self, *words, **variables):
        self.uring("get", "k", *words, **variables)
        return self.token

    @slow
    def test_an_option_overrides_a_variable_and_the_stored_token(self):
        self.assertEqual(self.sent(), "stored")
        for variable in (
            {"URING_TOKEN": "variable"},
            {"URING_TOKEN_FILE": "~/variable"},
            {"URING_GET_TOKEN_FILE": "~/variable"},
        ):
            self.assertEqual(self.sent(**variable), "variable")
            self.assertEqual(self.sent("-e", "other:1", **variable), "variable")
            self.assertEqual(self.sent("--token-file=~/option", **variable), "option")
            self.uring("--token-file=~/option", "get", "k", **variable)
            self.assertEqual(self.token, "option")

    def test_empty_variable_does_not_fall_back_to_the_stored_token(self):
        for value in ("", " ", '""'):
            self.assertIsNone(self.sent(URING_TOKEN=value))
            self.assertIsNone(self.sent(URING_TOKEN_FILE=value))
        self.assertEqual(self.sent(URING_TOKEN_FILE="", URING_TOKEN="variable"), "variable")

    def test_token_can_be_quoted_or_a_line_of_an_environment_file(self):
        for form in ('"{}"\n', "URING_TOKEN={}\r\n", "export URING_TOKEN='{}'\n"):
            (self.home / "stored").write_text(form.format(TOKEN))
            self.assertEqual(self.sent(), TOKEN)
            self.assertEqual(self.sent(URING_TOKEN=form.format(TOKEN)), TOKEN)

    def test_variables_can_have_quotes_and_a_carriage_return(self):
        values = {"ENDPOINTS": "HTTPS://a:1", "CA": "~/ca.pem", "TOKEN_FILE": "~/variable"}
        for form in ('"{}"', "{}\r", " '{}' "):
            os.environ.update({f"URING_{name}": form.format(each) for name, each in values.items()})
            found = configure([], None, None, True, True, None, None)
            self.assertEqual(
                (found.endpoints, found.ca, found.token),
                (("https://a:1",), str(self.home / "ca.pem"), "variable"),
            )
            self.assertEqual(self.sent(URING_GET_TIMEOUT=form.format("3s")), "variable")
            self.assertEqual((self.settings.nodes, self.settings.timeout), (("https://a:1",), 3))

    def test_variable_of_a_node_gets_a_warning_unless_the_cluster_is_named(self):
        for name in ("URING_ENDPOINT", "URING_CONFIG", "URING_PEERS"):
            self.assertEqual(self.uring("get", "k", **{name: "c:1"}).count(name + " config"), 1)
            self.assertNotIn("warning", self.uring("get", "k", "-e", "c:1", **{name: "c:1"}))
        self.assertIn("URING_ENDPOINTS is empty", self.uring("get", "k", URING_ENDPOINTS=""))

    def test_python_client_warns_of_the_variable_of_a_node(self):
        self.patch(local_cluster, "clusters", list)
        os.environ["URING_ENDPOINT"] = "c:1"
        with TestCase().assertLogs("uring.client") as logs:
            configure([], None, None, True, True, None, None)
        self.assertIn("set URING_ENDPOINTS", logs.output[0])

    def test_option_with_the_default_value(self):
        self.uring("--timeout=10s", "get", "k", URING_GET_TIMEOUT="3s")
        self.assertEqual(self.settings.timeout, 10)

    def test_nodes_of_the_file(self):
        for words in (
            ["-e", "http://B:1"],
            ["-e", "https://a:1", "--ca=~/other.pem"],
            ["-e", "https://c:1"],
            ["-e", "https://c:1", "--ca=~/copy.pem"],
        ):
            self.assertEqual(self.sent(*words), "stored", words)

    def test_the_stored_token_is_not_sent_to_other_nodes(self):
        for endpoints in ("http://a:1", "http://b:2", "http://c:1", "b:1,http://c:1"):
            self.assertIsNone(self.sent("-e", endpoints), endpoints)
            self.assertIsNone(self.sent(URING_ENDPOINTS=endpoints), endpoints)
        self.assertIsNone(self.sent("-e", "https://c:1", "--ca=~/other.pem"))
        self.configure('endpoints = "https://a:1"')
        self.assertIsNone(self.sent("-e", "https://c:1"))
        self.assertIsNone(self.sent("-e", "https://c:1", URING_CA="~/ca.pem"))

    def test_a_file_without_endpoints_gives_its_token_only_to_nodes_that_its_ca_verifies(self):
        self.configure()
        for address in ("c:1", "https://c:1", "http://c:1", "127.0.0.1:1"):
            self.assertIsNone(self.sent("-e", address), address)
        self.configure('ca = "~/ca.pem"')
        self.assertEqual(self.sent("-e", "c:1"), "stored")
        self.assertIsNone(self.sent("-e", "http://c:1"))
        self.assertIsNone(self.sent("-e", "c:1", "--ca=~/other.pem"))

    def test_a_local_cluster_gets_its_own_token_unless_the_stored_one_is_for_it(self):
        files = str(self.home / "ca.pem"), str(self.home / "option")
        running = [local_cluster.LocalCluster(("https://127.0.0.1:1",), "/data", *files)]
        self.patch(local_cluster, "clusters", lambda: running)
        self.configure()
        self.assertEqual(self.sent(), "option")
        self.configure('ca = "~/copy.pem"')
        self.assertEqual(self.sent(), "stored")

    def test_refusal_is_explained(self):
        async def look(client, key, **options):
            raise Unauthorized("a token is required")

        self.patch(KeyCalls, "get", look)
        code = exit_codes.code_of(Unauthorized(""))
        self.assertIn("only to that file's", self.uring("get", "k", "-e", "http://c:1", code=code))
        self.assertNotIn("only to that file's", self.uring("get", "k", code=code))
        self.assertIn("is empty", self.uring("get", "k", code=code, URING_TOKEN=""))

    def test_clusters_of_uring_up(self):
        """One of several is named, and its token is only for its nodes."""
        self.file.unlink()
        files = str(self.home / "ca.pem"), str(self.home / "stored")
        running = [local_cluster.LocalCluster(("https://new:1",), "/new/data", *files)]
        self.patch(local_cluster, "clusters", lambda: running)
        self.assertNotIn("uring up", self.uring("get", "k"))
        running.append(local_cluster.LocalCluster(("old:1",), "/old/data"))
        result = CliRunner().invoke(main, ["get", "k"])
        self.assertEqual(result.stderr.count("https://new:1 (/new/data)"), 1)
        self.assertNotIn("new:1", result.stdout)
        self.assertEqual(self.token, "stored")
        self.assertIsNone(self.settings.token_for(["old:1"]))


class VariableTests(CommandTestCase):
    def test_wrong_value(self):
        """An error names the variable."""
        self.assertIn("for URING_TIMEOUT: 'x'", self.uring("get", "k", code=2, URING_TIMEOUT="x"))

    def test_unknown(self):
        """A misspelt variable gets a warning without its value, but that of an option does not."""
        output = self.uring("get", "k", URING_TOKN="hunter2", URING_GET_STALE="1")
        self.assertEqual(output.count("warning"), 1)
        self.assertIn("'URING_TOKN' is unknown and is ignored; did you mean 'URING_TOKEN'?", output)
        self.assertNotIn("hunter2", output)

    def test_kubernetes(self):
        """The variables that Kubernetes sets for a service get no warning."""
        names = ["URING_PORT", "URING_PORT_8080_TCP_ADDR", "URING_PEERS_SERVICE_HOST", "PATH"]
        self.assertEqual(unknown_variables(names), {})

    @slow
    def test_list_is_complete(self):
        """The list has the options of nodes and commands, and all names in the source."""
        used = set(variables(Options().configurable()))
        used |= {each.envvar or f"URING_{each.name.upper()}" for each in OPTIONS}
        for path in Path(uring.__file__).parent.rglob("*.py"):
            used |= set(re.findall(r'"(URING_[A-Z_]+)"', path.read_text("utf-8")))
        self.assertEqual(used - VARIABLES, set())


class PrefixTests(CommandTestCase):
    def test_list_or_wildcard_gets_a_warning_and_stays_literal(self):
        given = []

        def add_token(client, role, name, prefixes, certificate):
            given.extend(prefixes)
            return {"token": TOKEN}

        self.patch(Client, "add_token", add_token)
        command = "token", "add", "app", "--role=read", "--prefix"
        self.assertIn("did you mean 'app/'?", self.uring(*command, "app/*"))
        self.assertIn("not a list", self.uring(*command, "app/,schedules/"))
        self.assertNotIn("warning", self.uring(*command, "app/"))
        self.assertEqual(given, ["app/*", "app/,schedules/", "app/"])


class PipeTests(CommandTestCase):
    def test_large_value(self):
        """A value above the limit is refused before anything is sent."""
        output = self.uring("put", "k", "-", stdin=bytes(VALUE_BYTES_MAX + 1), code=2)
        self.assertIn("larger than the limit", output)

    def test_wrong_transactions(self):
        """A transaction of the wrong form is refused in one line."""
        for text in ("[]", '{"then": 5}', '{"compar": []}', "{"):
            self.assertRegex(
                self.uring("txn", stdin=text, code=2), r"\Auring: standard input.*\n\Z"
            )

    def test_raw_value(self):
        """In a pipe, a value keeps its escape sequences."""
        self.assertEqual(self.uring("get", "k", "--text"), ODD + "\n")


class Terminal(io.TextIOWrapper):
    def __init__(self):
        super().__init__(io.BytesIO(), "utf-8", write_through=True)

    def isatty(self):
        return True


class TerminalTests(SynchronousTestCase):
    def shown(self, show, *arguments, stream="stdout"):
        terminal = Terminal()
        patch = self.patch(sys, stream, terminal)
        show(*arguments)
        patch.restore()
        return terminal.buffer.getvalue().decode()

    def test_text(self):
        """Control characters are escaped, but lines, tabs and letters remain."""
        escaped = "a\\x1b[31m\\x1b]0;title\\x07\\r\\x9b\\u202eé\tb\nc\n"
        self.assertEqual(self.shown(output.show_text, ODD), escaped)
        self.assertEqual(self.shown(output.show, Settings(), {}, ODD), escaped)
        self.assertEqual(self.shown(output.show_text, b"\xff\x1b"), "\\xff\\x1b\n")

    def test_json(self):
        """JSON also escapes the control characters that its strings may contain."""
        self.assertEqual(self.shown(output.show_json, "\x9b\x7fé"), '"\\u009b\\u007fé"\n')

    def test_progress(self):
        """Progress ends with the whole count and a line end, also after an error."""

        def work(length):
            with self.assertRaises(OSError), progress_bar("copying", length, "keys") as advance:
                advance(1500)
                raise OSError

        self.assertRegex(self.shown(work, None, stream="stderr"), r"copying  1,500 keys\n\Z")
        self.assertRegex(self.shown(work, 3000, stream="stderr"), r"#-+\] +50%  1,500 keys\n\Z")


class UnreadablePathTests(SynchronousTestCase):
    def test_an_unreadable_backup_is_refused_with_a_way_out(self):
        os.mkdir(backup := self.mktemp())
        self.patch(os, "access", lambda *_: False)  # root may read anything
        result = CliRunner().invoke(main, ["ring", "restore", backup, "--check"])
        self.assertEqual(result.exit_code, exit_codes.BAD_USE)
        self.assertIn("Permission denied; run this command as a user who may", result.output)
