"""Insecure settings, with which a node starts only if it is told to."""

from functools import partial

from twisted.internet.address import IPv4Address
from twisted.internet.defer import Deferred
from twisted.internet.testing import MemoryReactorClock, StringTransport

from tests.server.security_support import SECRET, SecurityTestCase
from tests.support.fake_engine import FakeEngine
from uring.core.auth import tokens
from uring.core.auth.tokens import Token
from uring.core.engine.requests import update
from uring.server import security
from uring.server.options import Options
from uring.server.security import SECRET_VARIABLE, secure


class ExposureTests(SecurityTestCase):
    """Addresses at which others could listen in, or pose as a node."""

    def test_loopback_needs_nothing(self) -> None:
        """An address that only this machine can reach needs no protection."""
        for endpoint in ("127.0.0.1:1", "[::1]:1", "unix:/run/uring"):
            security = self.secure("-e", endpoint)
            self.assertEqual((security.peer_tls, security.secret, security.https), (None, None, {}))

    def test_exposed(self) -> None:
        """Any other address needs TLS for clients, and authentication of nodes."""
        problem = self.refused("-e", "10.0.0.7:1")
        self.assertIn("ssl:PORT", problem)
        self.assertIn("impersonate a node", problem)
        self.assertIn("--insecure", problem)
        self.assertNotIn("ssl:PORT", self.refused("-e", self.ssl("10.0.0.7")))
        self.assertNotIn("impersonate a node", self.refused("-e", "10.0.0.7:1", *self.peer_tls))
        self.assertIn("ssl:PORT", self.refused("--http", "0.0.0.0:1"))
        self.secure("-e", self.ssl("10.0.0.7"), *self.peer_tls)
        self.secure("-e", "127.0.0.1:1", "--http", self.ssl("10.0.0.7"))

    def test_a_shared_secret_is_enough_only_on_loopback(self) -> None:
        secret = ("--peer-secret-file", str(self.secret))
        for words in (
            ("-e", self.ssl("10.0.0.7")),
            ("-e", "127.0.0.1:1", "--peer", "10.0.0.8:1"),
            ("-e", "[::1]:1", "--peer", "[::1]:2", "--peer", "[fd00::8]:1"),
            ("-e", "127.0.0.1:1", "--advertise", "10.0.0.7:1"),
        ):
            problem = self.refused(*words, *secret)
            self.assertRegex(problem, "does not encrypt.*--peer-cert.*--insecure.*has no token")
            self.secure(*words, *secret, "--insecure")
            self.secure(*words, *self.peer_tls)
        self.secure("-e", "127.0.0.1:1", "--peer", "127.0.0.2:1", "-p", "localhost:2", *secret)

    def test_a_socket_from_systemd_needs_insecure_only_off_loopback(self) -> None:
        endpoint = "systemd:domain=INET:index=0"
        self.secure("-e", endpoint)

        def check(host: str, *words: str) -> None:
            options = Options()
            options.parseOptions(["-e", endpoint, *words])
            port = StringTransport(hostAddress=IPv4Address("TCP", host, 8080))
            security.check_inherited_socket(options.settings, endpoint, port)

        check("127.0.0.1")
        check("0.0.0.0", "--insecure")
        self.assertIn(
            "ListenStream=127.0.0.1:8080", str(self.assertRaises(ValueError, check, "0.0.0.0"))
        )

    def test_tokens_that_can_be_read(self) -> None:
        """With the first token a node says once that others may see it on its way."""
        said: list[str] = []
        self.patch(security._log, "warn", lambda text, **more: said.append(text.format(**more)))
        token = Token("a" * 16, bytes(32), "admin")
        add = partial(tokens.add, token=token)
        remove = partial(tokens.remove, name=token.id, disable_auth=True)
        for words, count in (
            (("-e", "127.0.0.1:1"), 0),
            (("-e", self.ssl("10.0.0.7"), *self.peer_tls), 0),
            (("-e", "127.0.0.1:1", "--http", "10.0.0.7:2", "--insecure"), 1),
        ):
            found, engine = self.secure(*words), FakeEngine()
            said.clear()
            options = Options()
            options.parseOptions(list(words))
            found.warn_of_tokens(options.settings, engine.access)
            self.assertEqual(said, [])
            for change in (add, remove, add):
                done = Deferred.fromCoroutine(update(engine, tokens.QUERY, change))
                self.successResultOf(done)
            self.assertEqual(len(said), count, words)
            self.assertTrue(all("10.0.0.7:2" in each for each in said))

    def test_a_client_ca_is_refused_without_tls_even_with_insecure(self) -> None:
        """No client would be asked for a certificate."""
        authority = ("--client-ca", str(self.authority.path))
        problem = self.refused("-e", "127.0.0.1:1", *authority, "--insecure")
        self.assertIn("--client-ca needs TLS", problem)

    def test_an_endpoint_that_bypasses_the_client_ca_is_refused(self) -> None:
        authority = ("--client-ca", str(self.authority.path))
        problem = self.refused("-e", "127.0.0.1:1", "--http", self.ssl("127.0.0.1"), *authority)
        self.assertIn("would bypass --client-ca", problem)

    def test_a_node_that_starts_with_tokens_warns_of_an_endpoint_without_tls(self) -> None:
        warnings: list[str] = []
        options = Options()
        options.parseOptions(["-e", "127.0.0.1:1", "--http", "10.0.0.7:2", "--insecure"])
        found = secure(options.settings, MemoryReactorClock())
        access = tokens.Access()
        access.presume(Token("a" * 16, bytes(32), "admin"))
        self.patch(security._log, "warn", lambda text, **more: warnings.append(more["endpoints"]))
        found.warn_of_tokens(options.settings, access)
        (endpoints,) = warnings
        self.assertIn("10.0.0.7", endpoints)

    def test_insecure(self) -> None:
        """An explicit option allows a start without them."""
        security = self.secure("-e", "0.0.0.0:1", "--http", "10.0.0.7:2", "--insecure")
        self.assertFalse(security.has_files)


class FileTests(SecurityTestCase):
    """The files that are read at the start, and at a reload."""

    def test_secrets(self) -> None:
        """A secret comes from a file or from the environment, and is long enough."""
        self.assertIsNotNone(self.secure("--peer-secret-file", str(self.secret)).secret)
        self.patch_environment(SECRET)
        self.assertIn(SECRET_VARIABLE, self.refused("--peer-secret-file", str(self.secret)))
        from_file, from_environment = None, self.secure().secret
        self.patch_environment(None)
        from_file = self.secure("--peer-secret-file", str(self.secret)).secret
        self.assertEqual(from_file, from_environment)
        self.patch_environment("short")
        self.assertIn("openssl rand", self.refused())

    def patch_environment(self, value: str | None) -> None:
        import os

        environment = {name: each for name, each in os.environ.items() if name != SECRET_VARIABLE}
        if value is not None:
            environment[SECRET_VARIABLE] = value
        self.patch(os, "environ", environment)

    def test_secrets_that_are_none(self) -> None:
        """A file that is missing, too short, too long, or everybody's is refused by name."""
        for content, mode, expected in (
            ("x" * 15, 0o600, "has 15 bytes"),
            ("", 0o600, "has 0 bytes"),
            ("x" * 5000, 0o600, "more than 4096"),
            (SECRET, 0o644, "chmod 600"),
        ):
            self.secret.write_text(content)
            self.secret.chmod(mode)
            problem = self.refused("--peer-secret-file", str(self.secret))
            self.assertIn(expected, problem)
            self.assertNotIn(SECRET, problem)
        problem = self.refused("--peer-secret", SECRET)
        self.assertIn("is not a readable file (No such file", problem)
        self.assertNotIn(SECRET, problem)

    def test_certificates(self) -> None:
        """A certificate that cannot be used is refused by name, for clients and for peers."""
        self.assertIn("node-1.pem: is not for node-2", self.refused("-i2", *self.peer_tls))
        self.authority.issue("node-1", "node-1.uring", days=-1)
        self.assertIn("node-1.pem: is valid from", self.refused(*self.peer_tls))
        self.assertIn("node-1.pem: is valid from", self.refused("-e", self.ssl("127.0.0.1")))
        self.key.unlink()
        self.assertIn("node-1.key: No such file", self.refused("-e", self.ssl("127.0.0.1")))

    def test_names(self) -> None:
        """Names in a certificate for clients are names that they may use."""
        self.assertEqual(
            self.secure("-e", self.ssl("127.0.0.1")).names(), {"node-1.uring", "db.example"}
        )

    def test_reload(self) -> None:
        """Valid files are reloaded; an invalid one is logged, and the old one stays in use."""
        security = self.secure("-e", self.ssl("127.0.0.1"), *self.peer_tls)
        assert security.peer_tls is not None
        before = security.peer_tls._context
        self.path.write_text("")
        security.reload()
        self.assertIs(security.peer_tls._context, before)
        self.authority.issue("node-1", "node-1.uring")
        security.reload()
        self.assertIsNot(security.peer_tls._context, before)
