"""Commands keep tokens and passwords from the network and from other programs."""

import os
from pathlib import Path
from unittest.mock import patch

from click.testing import CliRunner
from twisted.internet.task import Clock
from twisted.trial.unittest import SynchronousTestCase

from contrib.certificates import Authority
from tests.client.default_address import (
    TOKEN,
    has_received_token,
    response,
    serve_at_default_address,
)
from uring.cli import exit_codes, node_probe
from uring.cli.commands import doctor
from uring.cli.etcd_client import EtcdClient
from uring.cli.main import main
from uring.cli.settings import Settings, parse_endpoints
from uring.client import Client
from uring.client.configuration import ONE_MACHINE_VARIABLE, TESTING_VARIABLE
from uring.client.internal import context_of
from uring.core.diagnosis.cluster_view import ProbeResult
from uring.etcd_engine.address import Login


class TokenSafetyTests(SynchronousTestCase):
    def setUp(self):
        home = str(Path(self.mktemp()).absolute())
        self.enterContext(patch.dict(os.environ, XDG_CONFIG_HOME=home, URING_TOKEN=TOKEN))

    def uring(self, *words):
        return CliRunner().invoke(main, words, catch_exceptions=False)

    def authority(self):
        return Authority.create(Path(self.mktemp()).absolute()).path

    def contacted(self, endpoints, **settings):
        """Return where the probes connect to, if each node reports a member at b:1."""
        found = []

        async def probe(settings, address, named, brief):
            found.extend(context_of(settings.blocking_client(address)).configuration.endpoints)
            return ProbeResult(address, named, nodes=({"address": "b:1"},))

        self.patch(node_probe, "_probe", probe)
        settings = Settings(parse_endpoints(endpoints), **settings)
        node_probe.probe_all(settings, settings.nodes, depth=1)
        return found

    def test_a_reported_address_gets_an_unencrypted_token_only_after_http(self):
        self.assertEqual(self.contacted("a:1"), ["https://a:1", "https://b:1"])
        self.assertEqual(self.contacted("127.0.0.1:1"), ["127.0.0.1:1", "https://b:1"])
        self.assertEqual(self.contacted("http://a:1"), ["a:1", "b:1"])
        self.assertEqual(self.contacted("http://127.0.0.1:1"), ["127.0.0.1:1", "b:1"])

    def test_with_a_ca_http_on_loopback_does_not_allow_an_unencrypted_token_elsewhere(self):
        ca = str(self.authority())
        self.assertEqual(
            self.contacted("http://127.0.0.1:1", ca=ca), ["127.0.0.1:1", "https://b:1"]
        )
        self.assertEqual(self.contacted("http://a:1", ca=ca), ["a:1", "b:1"])
        client = Client("http://127.0.0.1:1", ca=ca, reactor=Clock())
        members = context_of(client).transport.members
        members.learn("127.0.0.1:1", "digest", ["b:1"])
        self.assertEqual(members.endpoints, ["https://b:1"])

    def test_a_ca_does_not_imply_tls_for_an_address_that_the_user_has_not_given(self):
        os.environ["URING_CA"] = ca = str(self.authority())
        for variable, value in ((ONE_MACHINE_VARIABLE, "127.0.0.1:1"), (TESTING_VARIABLE, "1")):
            with patch.dict(os.environ, {"URING_ENDPOINTS": "127.0.0.1:1", variable: value}):
                self.assertEqual(self.contacted("127.0.0.1:1", ca=ca)[0], "127.0.0.1:1")
                self.assertEqual(Client(reactor=Clock()).address, "127.0.0.1:1")

    def test_the_settings_files_ca_implies_tls_on_loopback_only_for_its_cluster_or_a_token(self):
        def nodes(*words):
            with patch.object(doctor, "examine", side_effect=KeyboardInterrupt) as examine:
                self.uring(*words, "doctor")
            return examine.call_args.args[0].nodes

        ca = self.authority()
        ca.with_name("token").write_text(TOKEN)
        ca.with_name("config.toml").write_text(
            f'endpoints = "127.0.0.1:1"\nca = "{ca}"\ntoken-file = "{ca.with_name("token")}"'
        )
        os.environ["URING_SETTINGS"] = str(ca.with_name("config.toml"))
        self.assertEqual(nodes("-e", "127.0.0.1:2"), ("https://127.0.0.1:2",))
        del os.environ["URING_TOKEN"]
        self.assertEqual(nodes(), ("https://127.0.0.1:1",))
        self.assertEqual(nodes("-e", "127.0.0.1:1"), ("https://127.0.0.1:1",))
        self.assertEqual(nodes("-e", "127.0.0.1:2"), ("127.0.0.1:2",))

    def test_a_ca_implies_tls_for_etcd_on_loopback_if_there_is_a_password(self):
        settings = Settings(ca=str(self.authority()))
        for login, used in ((Login("me", TOKEN), "https://127.0.0.1:1"), (None, "127.0.0.1:1")):
            self.assertEqual(EtcdClient(settings, "127.0.0.1:1", login)._channel.endpoints, [used])

    def test_suggested_commands_name_a_scheme_so_that_they_work_with_a_token(self):
        del os.environ["URING_TOKEN"]
        self.assertEqual(Settings(("a:1", "[::1]:1")).nodes, ("http://a:1", "[::1]:1"))
        self.assertEqual(ProbeResult("[::1]:1", True).endpoint_at("b:1"), "http://b:1")

    def test_the_options_of_a_node_without_tls_do_not_allow_an_unencrypted_token(self):
        def probed(*options):
            with patch.object(doctor, "examine", side_effect=KeyboardInterrupt) as examine:
                self.uring(*options, "doctor", "--", "-e", "10.0.0.1:1", "-p", "b:1", "--insecure")
            return examine.call_args.args[1][-2:]

        self.assertEqual(probed("-e", "127.0.0.1:1"), ["https://10.0.0.1:1", "https://b:1"])
        self.assertEqual(probed("-e", "http://a:1"), ["http://10.0.0.1:1", "http://b:1"])
        del os.environ["URING_TOKEN"]
        self.assertEqual(probed("-e", "127.0.0.1:1"), ["http://10.0.0.1:1", "http://b:1"])

    def test_another_program_at_the_default_address_gets_no_token(self):
        server = serve_at_default_address(self, lambda _: response(404, b""))
        for words in (["get", "k"], ["members"], ["bench", "--count=1"]):
            result = self.uring("--timeout=1", *words)
            self.assertEqual(result.exit_code, exit_codes.UNAVAILABLE, result.output)
            self.assertIn("another program listens there", result.output)
        self.assertFalse(has_received_token(server))

    def test_the_login_of_a_copy_implies_tls(self):
        for address, used in (
            ("a:1", "https://a:1"),
            ("etcd://a:1", "https://a:1"),
            ("HTTP://a:1", "a:1"),
            ("etcd+http://a:1", "a:1"),
        ):
            client = EtcdClient(Settings(), address, Login("me", TOKEN))
            self.assertEqual(client._channel.endpoints, [used])

    def test_a_password_on_the_command_line_is_refused(self):
        address = "etcd://me:hunter2@127.0.0.1:1"
        for words in (
            ["-e", address, "timers"],
            ["copy", address, "127.0.0.1:1"],
            ["copy", "127.0.0.1:1", "me:hunter2@127.0.0.1:1"],
        ):
            result = self.uring(*words)
            self.assertEqual(result.exit_code, exit_codes.BAD_USE, result.output)
            self.assertIn("password-file=FILE", result.output)
            self.assertNotIn("hunter2", result.output)
