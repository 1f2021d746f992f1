"""Options from a file and from the environment, and which of them counts."""

import io
import os
import re
import sys
from pathlib import Path

from twisted.application.twist._options import TwistOptions
from twisted.python import usage
from twisted.trial.unittest import SynchronousTestCase

from tests.utils.inputs.forms import saved_forms
from uring.raft_node.peers.shared_secret import Secret
from uring.server import plugin
from uring.server.options import Options, Settings


class ConfigurationTests(SynchronousTestCase):
    def setUp(self) -> None:
        self.file = Path(self.mktemp())
        clean = {name: value for name, value in os.environ.items() if name[:6] != "URING_"}
        self.patch(os, "environ", clean)

    def settings(self, *words: str, file: str | None = None, **environment: str) -> Settings:
        os.environ.update(environment)
        if file is not None:
            self.file.write_text(file, encoding="utf-8")
            os.environ["URING_CONFIG"] = str(self.file)
        options = Options()
        options.parseOptions(list(words))
        return options.settings

    def refused(self, *words: str, file: str | None = None, **environment: str) -> str:
        problem = self.assertRaises(
            usage.UsageError, self.settings, *words, file=file, **environment
        )
        return str(problem)

    def test_quotes_and_whitespace_are_not_part_of_a_variable(self) -> None:
        for form in ('"{}"', "'{}'", "{}\r", " {} ", '"{}"\r', "{}\n"):
            values = {"URING_DATA_DIR": "/data", "URING_ID": "3", "URING_PEERS": "a:1,b:1"}
            found = self.settings(**{name: form.format(each) for name, each in values.items()})
            self.assertEqual((str(found.data_dir), found.node_id), ("/data", 3), form)
            self.assertEqual(list(found.peers), ["a:1", "b:1"])

    def test_existing_data_stays_in_a_directory_with_a_carriage_return(self) -> None:
        literal = Path(self.mktemp() + "\r")
        (literal / "state").mkdir(parents=True)
        os.environ["URING_DATA_DIR"] = str(literal)
        options = Options()
        options.parseOptions([])
        self.assertEqual(Path(options.settings.data_dir), literal)
        self.assertIn("stop the node and move the data", options.warnings[0])

    def test_quoted_secret_matches_the_plain_one(self) -> None:
        self.assertEqual(Secret.in_variable('"' + "s" * 32 + '"\r'), Secret(b"s" * 32))

    def test_file(self) -> None:
        """Every kind of option can stand in a file, in either spelling."""
        found = self.settings(
            file="""
            id = 3
            endpoint = "127.0.0.1:9001"
            peers = ["127.0.0.1:9002", "127.0.0.1:9003"]
            bootstrap = true
            no-json = false
            election_ms = 2000
            allow-origin = ["https://admin.example"]
            """
        )
        self.assertEqual((found.node_id, found.endpoint), (3, "127.0.0.1:9001"))
        self.assertEqual(found.peers, ("127.0.0.1:9002", "127.0.0.1:9003"))
        self.assertEqual((found.bootstrap, found.json_logs), (True, None))
        self.assertEqual((found.election_ms, found.data_dir), (2000, "./raft-leveldb-3"))
        self.assertEqual(found.allow_origins, ("https://admin.example",))

    def test_nearer_counts(self) -> None:
        """A flag counts more than the environment, that more than the file."""
        file = 'id = 3\nelection-ms = 2000\nrequest-timeout-ms = 700\npeers = ["a:1"]\n'
        found = self.settings(
            "-i7", file=file, URING_ID="5", URING_ELECTION_MS="3000", URING_PEER="b:1, c:1"
        )
        self.assertEqual((found.node_id, found.election_ms), (7, 3000))
        self.assertEqual((found.request_timeout_ms, found.peers), (700, ("b:1", "c:1")))
        self.assertEqual(self.settings("-p", "d:1").peers, ("d:1",))
        self.assertEqual(self.settings("--peer=e:1").peers, ("e:1",))

    def test_named_file(self) -> None:
        """The file may be named on the command line, and counts more than URING_CONFIG."""
        other = Path(self.mktemp())
        other.write_text("id = 9\n", encoding="utf-8")
        self.assertEqual(self.settings("-c", str(other), file="id = 3\n").node_id, 9)
        self.assertEqual(self.settings(f"--config={other}").node_id, 9)

    def test_foreign_variables(self) -> None:
        """Settings for the command line client or for other programs are ignored."""
        found = self.settings(URING_ENDPOINTS="a:1", URING_TIMEOUT="5", URING_SNOT="badger")
        self.assertEqual(found.endpoint, "127.0.0.1:8080")

    def test_mistakes(self) -> None:
        """Each mistake names where it is, and what to write instead."""
        self.assertIn("unknown key 'idd'; did you mean 'id'?", self.refused(file="idd = 3\n"))
        self.assertIn("line 1, column 6: not valid TOML", self.refused(file="id = \n"))
        self.assertIn("id", self.refused(file="id = 1.5\n"))
        self.assertIn("write --id=N", self.refused(file="id = 0\n"))
        self.assertIn("true or false", self.refused(file='bootstrap = "perhaps"\n'))
        self.assertIn("list of strings", self.refused(file="peers = [1]\n"))
        self.assertIn("is not a node address", self.refused(file='peers = ["nowhere"]\n'))
        self.assertIn("No such file", self.refused("-c", "/nonexistent/uring.toml"))
        del os.environ["URING_CONFIG"]
        self.assertIn("URING_BOOTSTRAP", self.refused(URING_BOOTSTRAP="perhaps"))

    def test_flags_may_be_off(self) -> None:
        """A flag is set by true, and left alone by false."""
        self.assertTrue(self.settings(URING_BOOTSTRAP="yes").bootstrap)
        self.assertFalse(self.settings(URING_BOOTSTRAP="0").bootstrap)

    def test_saved_forms(self) -> None:
        """A file gives the same settings however it is saved."""
        for name, data in saved_forms('# Zoë\nid = 3\ncluster-name = "Å\u00a0B"\n').items():
            self.file.write_bytes(data)
            found = self.settings("-c", str(self.file))
            self.assertEqual((found.node_id, found.cluster_name), (3, "Å\u00a0B"), name)

    def test_units(self) -> None:
        """Durations and sizes have units in the file, in variables and on the command line."""
        file = 'backup-interval-s = "2h"\ncache-mb = "1GiB"\n[limits]\nidle-seconds = "2m"\n'
        found = self.settings(
            "--election-ms=1.1s", file=file + 'body_bytes = "4MiB"', URING_HISTORY_BYTES="1MB"
        )
        self.assertEqual((found.backup_interval_s, found.election_ms), (7200, 1100))
        self.assertEqual((found.cache_mb, found.history_bytes), (1024, 1_000_000))
        limits = found.limits.clients
        self.assertEqual((limits.idle_seconds, limits.body_bytes), (120, 4 << 20))

    def test_forms_of_peers(self) -> None:
        """Peers can be written as the endpoints of the command line, everywhere."""
        text, peers = "https://a:1/, http://b:2,c:3", ("a:1", "b:2", "c:3")
        self.assertEqual(self.settings("-p", text).peers, peers)
        self.assertEqual(self.settings(file=f'peers = "{text}"').peers, peers)
        self.assertEqual(self.settings(file="", URING_PEERS=text).peers, peers)

    def test_lines(self) -> None:
        """An error is one short line, which begins with the file and the line."""
        for text, cause in {
            'id = 1\nheartbeat-ms = "fast"': "write --heartbeat-ms=N",
            "id = 1\nelection-ms = 100": "less than three times",
            "id = 1\nbackup-interval-s = 1h": "put strings in quotes",
            'id = 1\ndata-dir = "C:\\Users"': "single quotes",
            'id = 1\ndata-dir = "a\\u0000"': "null character",
            "id = 1\nid = 2": "set twice",
            "id = 1\n[node]": "the only table is [limits]",
            '[limits]\nbackup-dir = "b"': "move backup-dir above [limits]",
            "[limits]\nconections = 1\nbody_bytes = 1": "did you mean 'connections'?",
            "id = 1\npeers = " + "[" * 5000: "nested too deeply",
            "#\nid = 0x" + "f" * 5000: "too many digits",
        }.items():
            message = self.refused(file=text)
            self.assertRegex(message, rf"\A{re.escape(str(self.file))}, line 2\b.{{0,200}}\Z")
            self.assertIn(cause, message)
        self.assertRegex(self.refused(file="", URING_ID="x"), "^URING_ID: ")

    def test_home(self) -> None:
        """~ is the home directory, and is refused if a folder that is named so has the data."""
        self.file.mkdir()
        self.addCleanup(os.chdir, os.getcwd())
        os.chdir(self.file)
        self.assertEqual(self.settings("--data-dir=~/x", HOME="/home/me").data_dir, "/home/me/x")
        Path("~/x/db").mkdir(parents=True)
        self.assertIn(f"{Path('~/x').absolute()}, which has data", self.refused("--data-dir=~/x"))
        self.assertEqual(self.settings("--data-dir=./~/x").data_dir, "./~/x")

    def test_twist(self) -> None:
        """twist prints warnings and errors without its help; a failed check has exit code 1."""
        os.environ["URING_PEERZ"] = "a:1"
        errors = io.StringIO()
        self.patch(sys, "stderr", errors)
        plugin.Options().parseOptions([])
        self.assertRegex(errors.getvalue(), r"\Auring: warning: .*URING_PEERZ.*\n\Z")
        for words, code in ((["-i0"], 64), (["-i0", "--check-config"], 1)):
            options = plugin.Options()
            options.parent = TwistOptions()
            self.assertEqual(self.assertRaises(SystemExit, options.parseOptions, words).code, code)
        self.assertEqual(errors.getvalue().count("\n"), 3)
