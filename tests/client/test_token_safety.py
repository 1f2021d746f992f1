"""A client keeps its token from the network, from other programs, and from error reports."""

import os
from pathlib import Path
from unittest.mock import patch

from twisted.internet import reactor
from twisted.trial.unittest import SynchronousTestCase, TestCase

from contrib.certificates import Authority
from contrib.rest_client import RestClient
from tests.client.default_address import (
    SECRET,
    TOKEN,
    has_received_token,
    like_uring,
    response,
    serve_at_default_address,
)
from uring.client import asyncio, sync, twisted
from uring.client.errors import InvalidValue, Unreachable
from uring.client.internal import context_of
from uring.client.workers.port_options import Terms, check_port_options
from uring.errors import TlsRequired, Unauthorized


def configuration_of(client):
    return context_of(client).configuration


class SchemeTests(SynchronousTestCase):
    def used(self, address, **options):
        (found,) = configuration_of(sync.Client(address, **options)).endpoints
        return found

    def test_every_client_uses_tls_for_its_token(self):
        for module in (sync, asyncio, twisted):
            client = module.Client("10.0.0.1:1", token=TOKEN)
            self.assertEqual(configuration_of(client).endpoints, ("https://10.0.0.1:1",))

    def test_each_credential_implies_tls(self):
        authority = Authority.create(Path(self.mktemp()))
        cert = authority.issue("client", "client")
        self.assertEqual(self.used("a:1"), "a:1")
        self.assertEqual(self.used("a:1", ca=authority.path), "https://a:1")
        self.assertEqual(self.used("a:1", cert=cert, key=cert.with_suffix(".key")), "https://a:1")
        with patch.dict(os.environ, URING_TOKEN=TOKEN):
            self.assertEqual(self.used("a:1"), "https://a:1")

    def test_only_loopback_and_http_stay_unencrypted(self):
        for host in ("127.0.0.1", "127.9.9.9", "LocalHost", "[::1]", "[::ffff:127.0.0.1]"):
            self.assertEqual(self.used(f"{host}:1", token=TOKEN), f"{host}:1")
        for host in ("[2001:db8::1]", "[::ffff:10.0.0.1]", "127.0.0.1.example", "a.localhost"):
            self.assertEqual(self.used(f"{host}:1", token=TOKEN), f"https://{host}:1")
            self.assertEqual(self.used(f"HTTP://{host}:1/", token=TOKEN), f"{host}:1")

    def test_the_endpoints_of_a_test_node_follow_the_same_rule(self):
        with patch.dict(os.environ, URING_TESTING="1", URING_ENDPOINTS="a:1"):
            client = sync.Client("b:1", token=TOKEN).follow_test_node()
            self.assertEqual(configuration_of(client).endpoints, ("https://a:1",))

    def test_a_worker_needs_a_certificate_if_its_etcd_address_implies_tls(self):
        ca = Authority.create(Path(self.mktemp())).path
        given = configuration_of(sync.Client("etcd://a:1", ca=ca))
        unset = dict.fromkeys(("advertise", "cert", "key"))
        with self.assertRaises(InvalidValue):
            check_port_options(
                given, Terms("", "", "", ""), listen="[::1]:0", plaintext=False, **unset
            )


class DisplayTests(SynchronousTestCase):
    def test_the_configuration_does_not_show_secrets(self):
        for client in (sync.Client("a:1", token=TOKEN), sync.Client(f"etcds://me:{SECRET}@a:1")):
            given = configuration_of(client)
            self.assertNotIn(SECRET, repr([given, given.token_source]))

    def test_the_error_for_an_endpoint_does_not_show_secrets(self):
        for text in ("https://me:hunter2@a:1", "a:1/?token=hunter2", TOKEN):
            message = str(self.assertRaises(ValueError, sync.Client, text))
            self.assertIn("is not an endpoint", message)
            self.assertNotRegex(message, f"hunter2|{SECRET}")


class DefaultAddressTests(TestCase):
    def clients(self):
        options = {"token": TOKEN, "wait_for_ready": False, "retry": False, "reactor": reactor}
        return twisted.Client(**options), RestClient(**options)

    async def assert_calls_raise(self, kind):
        for client in self.clients():
            async with client:
                for call in (client.members, client.connect_websocket):
                    with self.assertRaises(kind):
                        await call()

    async def test_another_program_gets_no_token(self):
        server = serve_at_default_address(self, lambda _: response(404, b'{"code":"not_found"}'))
        await self.assert_calls_raise(Unreachable)
        self.assertFalse(has_received_token(server))

    async def test_uring_gets_the_token(self):
        server = serve_at_default_address(self, like_uring)
        await self.assert_calls_raise(Unauthorized)
        self.assertTrue(has_received_token(server))

    async def test_a_node_that_requires_tls_is_not_taken_for_another_program(self):
        serve_at_default_address(self, lambda _: response(400, b'{"code":"tls_required"}'))
        await self.assert_calls_raise(TlsRequired)
