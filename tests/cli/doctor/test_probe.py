"""The outcome of a probe tells why an address does not answer as a node does."""

import socket

from twisted.trial.unittest import SynchronousTestCase

from tests.client.transport.threaded_server import Server
from tests.support.waiting import WAIT_SECONDS
from uring.cli.node_probe import probe_all, probe_jobs
from uring.cli.settings import Settings
from uring.core.diagnosis.cluster_view import ClusterView, Outcome, ProbeResult
from uring.core.diagnosis.diagnose import diagnose
from uring.utils.runtime.connector import Connector
from uring.utils.runtime.threaded import ThreadedRuntime


class OutcomeTests(SynchronousTestCase):
    def outcome(self, address, timeout=WAIT_SECONDS):
        (result,) = probe_all(Settings((address,), timeout), [address])
        return result.outcome

    def test_a_closed_port_is_reported_as_refused(self):
        with socket.socket() as bound:
            bound.bind(("127.0.0.1", 0))
            outcome = self.outcome(f"127.0.0.1:{bound.getsockname()[1]}")
        self.assertEqual(outcome, Outcome.REFUSED)

    def test_a_port_that_never_responds_is_reported_as_silent(self):
        with socket.create_server(("127.0.0.1", 0)) as port:
            outcome = self.outcome(f"127.0.0.1:{port.getsockname()[1]}", 0.1)
        self.assertEqual(outcome, Outcome.SILENT)

    def test_a_connection_that_is_still_pending_is_reported_as_silent(self):
        async def stall(*arguments):
            await ThreadedRuntime().sleep(WAIT_SECONDS)

        self.patch(Connector, "routes", stall)
        self.assertEqual(self.outcome("127.0.0.1:1", 0.01), Outcome.SILENT)

    def test_another_protocol_is_reported_as_foreign(self):
        server = Server(lambda request: b"-ERR unknown command\r\n\r\n")
        self.addCleanup(server.close)
        self.assertEqual(self.outcome(server.address), Outcome.FOREIGN)


class JobTests(SynchronousTestCase):
    def test_jobs_that_time_out_are_reported_as_not_checked(self):
        with socket.create_server(("127.0.0.1", 0)) as port:
            address = f"127.0.0.1:{port.getsockname()[1]}"
            answered = ProbeResult(address, True, read_error="")
            results = probe_jobs(Settings((address,), 0.1), [answered])
        self.assertIn("not checked", [each.kind for each in diagnose(ClusterView(results))])
