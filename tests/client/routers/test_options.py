"""The addresses of a router's port."""

from functools import partial

from twisted.internet.task import Clock
from twisted.trial.unittest import SynchronousTestCase

from uring.client import Client
from uring.client.routers.options import check_forwarding_port


class AdvertiseTests(SynchronousTestCase):
    def test_a_bare_host_gets_any_port_and_is_also_listened_on(self):
        configuration = Client("node:1", reactor=Clock())._context.configuration
        others = {"listen": None, "cert": None, "cert_key": None, "plaintext": False}
        for text, host in (("127.0.0.2", "127.0.0.2"), ("::1", "::1"), ("[::1]", "::1")):
            port = check_forwarding_port(configuration, advertise=text, **others)
            self.assertEqual((port.listen, port.advertise), ((host, 0), (host, 0)), text)

    def test_an_address_other_than_loopback_needs_a_certificate_or_plaintext(self):
        configuration = Client("127.0.0.1:1", reactor=Clock())._context.configuration
        check = partial(check_forwarding_port, configuration, cert=None, cert_key=None)
        pairs = (None, "10.0.0.1"), (None, "fd00::1"), ("[::1]:1", "web"), ("0.0.0.0:1", "::1")
        for listen, advertise in pairs:
            addresses = {"listen": listen, "advertise": advertise}
            error = self.assertRaises(ValueError, check, plaintext=False, **addresses)
            self.assertIn("plaintext=True", str(error))
            self.assertIsNone(check(plaintext=True, **addresses).certificate)
