"""How tags are read from requests, and written to responses."""

from twisted.trial.unittest import SynchronousTestCase

from tests.integrations.asgi.fakes import hang, http_scope
from tests.integrations.asgi.support import ACCEPT, body, start
from uring.integrations.asgi import SessionRouter
from uring.integrations.asgi.session_tags import CookieCarrier, HeaderCarrier

TAG = "0123456789abcdef"
OWN = f"{TAG}.".encode()
OTHER = b"ffffffffffffffff."


def sent(carrier, scope, message):
    return carrier.enter(OWN, scope, lambda message: message)(message)


def with_cookies(*values, **fields):
    return http_scope(headers=[(b"host", b"x"), *((b"cookie", it) for it in values)], **fields)


class CookieTests(SynchronousTestCase):
    carrier = CookieCarrier("worker")

    def headers(self, scope, *headers):
        return sent(self.carrier, scope, {**start(), "headers": iter(headers)})["headers"]

    def read(self, *values):
        return self.carrier.read(with_cookies(*values), TAG.__eq__).encode()

    def test_the_cookie_is_found_among_malformed_ones(self):
        self.assertEqual(self.read(b'a="; coworker=1', b"\xff; worker = 2 ; worker"), b"2")

    def test_a_repeated_cookie_leads_to_the_process_that_is_known(self):
        for values in ((OWN, OTHER), (OTHER, OWN)):
            self.assertEqual(self.read(b"worker=%s; worker=%s" % values), OWN)

    def test_the_cookie_is_hidden_from_scripts_and_secure_over_tls(self):
        for scheme, end in (("http", b""), ("https", b"; Secure"), ("wss", b"; Secure")):
            cookie = dict(self.headers(with_cookies(scheme=scheme)))[b"set-cookie"]
            pattern = rb"^worker=%s\w{8}; Path=/; HttpOnly; SameSite=Lax%s$" % (OWN, end)
            self.assertRegex(cookie, pattern)

    def test_another_sites_request_gets_a_cookie_only_if_it_would_have_sent_one(self):
        for site, destination, method, expected in (
            (b"cross-site", b"document", "GET", True),
            (b"cross-site", b"document", "POST", False),
            (b"cross-site", b"iframe", "GET", False),
            (b"same-site", b"document", "POST", True),
        ):
            headers = [(b"sec-fetch-site", site), (b"sec-fetch-dest", destination)]
            scope = http_scope(headers=headers, method=method)
            self.assertIs(b"set-cookie" in dict(self.headers(scope)), expected)

    def test_with_samesite_none_another_sites_frame_gets_a_partitioned_cookie(self):
        self.carrier = CookieCarrier("worker", "none")
        scope = http_scope(headers=[(b"sec-fetch-site", b"cross-site")])
        cookie = dict(self.headers(scope))[b"set-cookie"]
        self.assertTrue(cookie.endswith(b"; HttpOnly; SameSite=None; Secure; Partitioned"))

    def test_a_header_whose_name_is_not_in_lowercase_is_read(self):
        scope = http_scope(headers=[(b"Cookie", b"worker=" + OWN)])
        self.assertEqual(self.carrier.read(scope, TAG.__eq__).encode(), OWN)

    def test_a_response_that_sets_the_cookie_is_private_and_keeps_its_other_headers(self):
        headers = self.headers(
            with_cookies(b"worker=" + OTHER),
            (b"Cache-Control", b'Public, max-age=5, private="a, b"'),
            (b"set-cookie", b"own=1"),
            (b"cache-control", b"s-maxage=9,immutable"),
        )
        expected = [(b"set-cookie", b"own=1"), (b"cache-control", b"private, max-age=5, immutable")]
        self.assertEqual(headers[:-1], expected)

    def test_a_socket_gets_the_cookie_but_the_applications_message_stays_unchanged(self):
        self.assertIn(b"set-cookie", dict(sent(self.carrier, with_cookies(), ACCEPT)["headers"]))
        self.assertNotIn("headers", ACCEPT)
        self.assertEqual(sent(self.carrier, with_cookies(), body()), body())


class HeaderTests(SynchronousTestCase):
    carrier = HeaderCarrier("ID")

    def test_only_a_tag_is_removed_from_a_request(self):
        for value in (OTHER + b"a.b", OWN + b"a.b", b"a.b"):
            scope = http_scope(headers=[(b"id", value), (b"other", OWN)])
            self.carrier.enter(OWN, scope, None)
            self.assertEqual(scope["headers"], [(b"id", b"a.b"), (b"other", OWN)])

    def test_only_an_id_gets_the_tag(self):
        message = {**start(), "headers": [(b"Id", b"1"), (b"id", b""), (b"other", b"1")]}
        headers = sent(self.carrier, http_scope(), message)["headers"]
        self.assertEqual(headers, [(b"Id", OWN + b"1"), (b"id", b""), (b"other", b"1")])


class OptionTests(SynchronousTestCase):
    def test_invalid_options_are_explained(self):
        for error, text, options in (
            (TypeError, "either", {}),
            (TypeError, "either", {"cookie": "a", "header": "b"}),
            (TypeError, "cookie", {"cookie": True}),
            (ValueError, "only a name", {"cookie": ""}),
            (ValueError, "only a name", {"header": "X-Id: {key}"}),
            (ValueError, "instead of header", {"header": "Cookie"}),
            (ValueError, "samesite must be", {"cookie": "a", "samesite": "strict"}),
            (TypeError, "only to cookie", {"header": "a", "samesite": "none"}),
            (ValueError, "successor_timeout", {"cookie": "a", "successor_timeout": -1}),
            (ValueError, "drain", {"cookie": "a", "drain": -1}),
        ):
            self.assertIn(text, str(self.assertRaises(error, SessionRouter, hang, "ui", **options)))
