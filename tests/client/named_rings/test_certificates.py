"""The certificates that ``join`` accepts for its handoff port."""

import shutil
import subprocess
from datetime import timedelta
from pathlib import Path

from twisted.internet.task import Clock
from twisted.trial.unittest import SkipTest, SynchronousTestCase

from tests.client.named_rings.empty_storage import Empty
from uring.cli.init.certificates import issue, new_authority
from uring.client import Client

GUIDE_COMMAND = r"""
openssl req -x509 -CA uring-cluster/authority/ca.pem -CAkey uring-cluster/authority/ca.key \
    -newkey ec -pkeyopt ec_paramgen_curve:P-256 -noenc -keyout worker.key -out worker.pem \
    -days 365 -subj /CN=store-0 -addext subjectAltName=DNS:store-0.store \
    -addext basicConstraints=CA:FALSE -addext extendedKeyUsage=serverAuth
""".lstrip()


class CertificateTests(SynchronousTestCase):
    def setUp(self):
        self.folder = Path(self.mktemp()).absolute()
        self.folder.mkdir()
        self.authority = new_authority("test")

    def issue(self, *hosts, days=1):
        pair = issue(self.authority, "store-0.store", hosts, timedelta(days=days))
        (self.folder / "worker.pem").write_bytes(pair.certificate_pem)
        (self.folder / "worker.key").write_bytes(pair.key_pem)

    def join(self, host):
        ring = Client("127.0.0.1:1", reactor=Clock()).ring("users")
        files = {"cert": self.folder / "worker.pem", "key": self.folder / "worker.key"}
        return ring.join(Empty(), worker="a", directory="a", advertise=f"{host}:9001", **files)

    def test_a_client_certificate_is_refused_even_if_it_has_the_hosts_name(self):
        self.issue()
        error = self.assertRaises(ValueError, self.join, "store-0.store")
        self.assertIn("is a client certificate", str(error))

    def test_a_certificate_for_another_host_is_refused(self):
        self.issue("store-1.store")
        for host in ("store-0.store", "10.0.0.1"):
            error = self.assertRaises(ValueError, self.join, host)
            self.assertIn(f"is not valid for the advertised host {host}", str(error))

    def test_a_certificate_for_the_advertised_host_is_accepted(self):
        self.issue("*.store.example", "10.0.0.1", "::1")
        for host in ("a.store.example", "a.store.example.", "10.0.0.1", "[::1]"):
            self.join(host)

    def test_an_expired_certificate_does_not_keep_a_worker_from_serving(self):
        self.issue("store-0.store", days=-2)
        self.join("store-0.store")

    def test_the_guides_command_issues_a_usable_certificate(self):
        if not shutil.which("openssl"):
            raise SkipTest("openssl is not installed")
        authority = self.folder / "uring-cluster" / "authority"
        authority.mkdir(parents=True)
        (authority / "ca.pem").write_bytes(self.authority.certificate_pem)
        (authority / "ca.key").write_bytes(self.authority.key_pem)
        verify = f"openssl verify -purpose sslserver -CAfile '{authority}/ca.pem' worker.pem"
        command = ["sh", "-ec", GUIDE_COMMAND + verify]
        subprocess.run(command, cwd=self.folder, check=True, capture_output=True)
        self.join("store-0.store")
