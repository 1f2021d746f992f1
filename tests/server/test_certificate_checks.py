"""The names and the lifetime of a node's certificates."""

from twisted.internet.testing import MemoryReactorClock

from tests.server.security_support import SecurityTestCase
from uring.core.diagnosis.diagnose import diagnose_from_node
from uring.server.certificate_checks import objections
from uring.server.options import Options
from uring.server.security import secure

DAY = 86400


class NameTests(SecurityTestCase):
    def objections(self, names, *words):
        self.authority.issue("node-1", "node-1.uring", *names)
        options = Options()
        options.parseOptions([*self.peer_tls, *words])
        return objections(options.settings, secure(options.settings, MemoryReactorClock()))

    def test_only_the_name_for_nodes(self):
        """No client can use such a certificate."""
        (found,) = self.objections([], "-e", self.ssl("10.0.0.1"))
        self.assertTrue(found.is_certain)
        self.assertIn("it is for node-1.uring; add IP:10.0.0.1 to", found.text)

    def test_another_name(self):
        """Clients may use that name instead of the advertised one."""
        (found,) = self.objections(["db.example"], "-e", self.ssl("10.0.0.1"))
        self.assertFalse(found.is_certain)

    def test_names_match_regardless_of_case_and_trailing_dot(self):
        words = ["-e", self.ssl("0.0.0.0"), "--advertise=Shop_DB_1.:8443", "--allow-host=1LB."]
        self.assertEqual(self.objections(["shop_db_1", "1lb"], *words), [])

    def test_intermediate_authority_is_trusted_without_its_root(self):
        self.authority = self.authority.intermediate("team")
        self.authority.path.write_bytes(self.authority.pair.certificate_pem)
        self.assertEqual(self.objections([]), [])

    def test_every_served_name_must_be_in_the_certificate(self):
        words = ["-e", self.ssl("0.0.0.0"), "--advertise=db1.a.example:8443", "--allow-host=lb"]
        words += ["--http", self.ssl("127.0.0.1").replace("8443", "9443")]
        self.assertEqual(self.objections(["*.a.example", "lb", "127.0.0.1"], *words), [])
        (found,) = self.objections(["*.a.example", "lb"], *words)
        self.assertIn("add IP:127.0.0.1 to", found.text)
        self.assertIn("add DNS:lb to", self.objections(["db1.a.example"], *words)[0].text)


class ExpiryTests(SecurityTestCase):
    def findings(self, days):
        self.authority.issue("node-1", "node-1.uring", days=20)
        ends = self.secure(*self.peer_tls).expiries()
        self.assertEqual(set(ends), {str(self.path), str(self.authority.path)})
        now = ends[str(self.path)] - days * DAY
        own = {"id": 1, "address": "a:1", "member": True, "voter": True, "connected": True}
        own |= {"role": "Leader", "wall_time": now, "certificates": ends}
        status = {"id": 1, "cluster": "ab", "role": "Leader", "leader": 1}
        return diagnose_from_node(status, [own])

    def test_expiry_is_reported_two_weeks_ahead(self):
        self.assertEqual(self.findings(15), [])
        for days, text in ((13, "in 13 days"), (0.5, "in 12.0 hours"), (-1, "has expired")):
            (found,) = self.findings(days)
            self.assertIn(text, found.text)
            self.assertIn(str(self.path), found.evidence[0])
