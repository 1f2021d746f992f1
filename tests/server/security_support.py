"""A base class for tests of a node's certificates and secrets."""

from pathlib import Path

from twisted.internet.testing import MemoryReactorClock
from twisted.trial.unittest import SynchronousTestCase

from contrib.certificates import Authority
from uring.server.options import Options
from uring.server.security import Security, secure

SECRET = "a secret that is long enough"


class SecurityTestCase(SynchronousTestCase):
    """Certificates and secrets in a directory."""

    def setUp(self) -> None:
        self.directory = Path(self.mktemp()).absolute()
        self.authority = Authority.create(self.directory)
        self.path = self.authority.issue("node-1", "node-1.uring", "db.example")
        self.key = self.path.with_suffix(".key")
        files = ("--peer-ca", self.authority.path, "--peer-cert", self.path, "--peer-key", self.key)
        self.peer_tls = tuple(map(str, files))
        self.secret = self.directory / "secret"
        self.secret.write_text(SECRET + "\n")
        self.secret.chmod(0o600)

    def secure(self, *words: str) -> Security:
        options = Options()
        options.parseOptions(list(words))
        return secure(options.settings, MemoryReactorClock())

    def ssl(self, interface: str) -> str:
        return f"ssl:8443:interface={interface}:privateKey={self.key}:certKey={self.path}"

    def refused(self, *words: str) -> str:
        problem = str(self.assertRaises(ValueError, self.secure, *words))
        self.assertNotIn("\n", problem)
        return problem
