"""The addresses of a router's port."""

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
