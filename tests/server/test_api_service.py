"""The certificates and the timers of a running service."""

from pathlib import Path

from twisted.internet.defer import Deferred
from twisted.internet.testing import MemoryReactorClock
from twisted.logger import capturedLogs, formatEvent
from twisted.trial.unittest import SynchronousTestCase

from contrib.certificates import Authority
from tests.support.fake_engine import FakeEngine
from uring.server.api_service import RELOAD_SECONDS, RENEWAL_SECONDS, ApiService
from uring.server.options import Options


class Service(ApiService):
    """Has a site, but no data."""

    def _create(self) -> None:
        self.site = self._create_site(FakeEngine())


class CertificateTests(SynchronousTestCase):
    """Renewed certificates for clients."""

    def setUp(self) -> None:
        self.authority = Authority.create(Path(self.mktemp()).absolute())
        path = self.authority.issue("server", "old.example")
        endpoint = f"ssl:8443:interface=127.0.0.1:privateKey={path.with_suffix('.key')}"
        options = Options()
        options.parseOptions(["-e", f"{endpoint}:certKey={path}"])
        self.reactor = MemoryReactorClock()
        self.service = Service(options.settings, self.reactor)
        self.service.startService()
        self.addCleanup(self.service.stopService)

    def test_new_name(self) -> None:
        """Clients may use a name that only the renewed certificate has."""
        self.assertNotIn("new.example", self.service.site.allowed_hosts)
        self.authority.issue("server", "new.example")
        self.service.reload_certificates()
        self.assertIn("new.example", self.service.site.allowed_hosts)

    def test_without_a_signal(self) -> None:
        """Renewed files are noticed; half of a renewal leaves the old certificate in use."""
        key = self.authority.directory / "server.key"
        old_key = key.read_bytes()
        self.authority.issue("server", "new.example")
        new_key = key.read_bytes()
        key.write_bytes(old_key)
        with capturedLogs() as events:
            self.reactor.pump([RENEWAL_SECONDS] * 3)
        (error,) = map(formatEvent, events)
        self.assertIn("is not the key of", error)
        self.assertNotIn("new.example", self.service.site.allowed_hosts)
        key.unlink()
        key.write_bytes(new_key.decode().replace("\n", "\r\n").encode("utf-16"))
        self.reactor.advance(RENEWAL_SECONDS)
        self.assertIn("new.example", self.service.site.allowed_hosts)

    def test_certificate_that_expires_soon(self) -> None:
        """The certificates are read again every day, and the log warns before they expire."""
        self.authority.issue("server", "old.example", days=13)
        with capturedLogs() as events:
            self.reactor.advance(RELOAD_SECONDS)
        self.assertIn("expires at", " ".join(str(formatEvent(event)) for event in events))


class TimerTests(SynchronousTestCase):
    def test_stop_while_work_waits(self) -> None:
        """A stop does not wait for periodic work, such as a read of a leader without a quorum."""
        options, reactor, calls = Options(), MemoryReactorClock(), []
        options.parseOptions([])
        service = Service(options.settings, reactor)

        def work() -> Deferred[None]:
            calls.append(Deferred())
            return calls[-1]

        service._add_timer(1, work)
        service.startService()
        reactor.pump([1, 1])
        self.successResultOf(service.stopService())
        calls[0].callback(None)
        reactor.pump([1, 1])
        self.assertEqual(len(calls), 1)
