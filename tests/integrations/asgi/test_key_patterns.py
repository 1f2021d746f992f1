"""Keys in a query, a header or a cookie, and lists of patterns."""

from types import SimpleNamespace

from django.http.cookie import parse_cookie
from starlette.requests import Request
from twisted.trial.unittest import SynchronousTestCase

from tests.integrations.asgi.fakes import http_scope
from tests.integrations.asgi.ring_support import RingRouterTestCase
from tests.integrations.asgi.support import RouterTestCase
from uring.client.routers.secret_keys import reveal
from uring.integrations.asgi.keys import InvalidKey, KeyExtractor

QUERY = "?room={key}"
HEADER = "X-Tenant: {key}"
COOKIE = "Cookie: cart={key}"


def query(text):
    return http_scope(query_string=text)


def headers(*lines):
    return http_scope(headers=[tuple(line.split(b":", 1)) for line in lines])


class PatternTests(SynchronousTestCase):
    def assertKey(self, pattern, scope, key):
        self.assertEqual(reveal(KeyExtractor(pattern).of(scope)), key, scope)

    def assertInvalid(self, pattern, scope, text):
        self.assertIn(text, str(self.assertRaises(InvalidKey, KeyExtractor(pattern).of, scope)))

    def test_a_parameter_is_read_as_starlette_does(self):
        found = (b"x=\xff&room=a", b"r%6Fom=a+b%2B", b"room=%C3%A9%", b"room=a=b;room=c")
        for text in (*found, b"room=a&&room=%61", b"", b"Room=a&xroom=b&room+=c&x=1;room=d"):
            self.assertKey(QUERY, query(text), Request(query(text)).query_params.get("room"))
        self.assertKey("?filter[id]={key:int}", query(b"filter%5Bid%5D=07"), "7")

    def test_a_parameter_that_is_not_encoded_utf_8_is_invalid(self):
        for text in (b"%ff", b"%c0%af", b"%ed%a0%80", "é".encode()):
            self.assertInvalid(QUERY, query(b"room=" + text), "UTF-8")

    def test_a_header_is_read_as_latin_1_without_its_padding(self):
        self.assertKey(HEADER, headers(b"x:y", b"x-tenant: A\xe9%41\t"), "Aé%41")
        self.assertKey(HEADER, headers(b"x-tenant:a", b"x-tenant:a"), "a")
        self.assertKey(HEADER, headers(b"x-tenants:a"), None)

    def test_underscores_and_hyphens_must_be_those_of_the_pattern(self):
        self.assertKey("x_tenant:{key}", headers(b"x_tenant:a"), "a")
        self.assertInvalid("x_tenant:{key}", headers(b"x-tenant:a"), "spelled")
        self.assertInvalid(HEADER, headers(b"x_tenant:a"), "spelled")

    def test_a_cookie_is_read_as_starlette_and_django_do(self):
        found = (b'x={"; cart = a=%41+ ', rb'cart="a\073\351\""', b"\xa0cart=a\x85", b'cart=a"')
        for text in (*found, b'cart; cart=a; cart="a"', b"Cart=a; xcart=b; x=1, cart=c"):
            scope = headers(b"cookie:other=1", b"cookie:" + text)
            self.assertKey(COOKIE, scope, Request(scope).cookies.get("cart"))
            self.assertKey(COOKIE, scope, parse_cookie(text.decode("latin-1")).get("cart"))

    def test_a_cookie_without_its_closing_quote_is_invalid(self):
        for text in (b'"a;b"', b'";b"'):
            self.assertInvalid(COOKIE, headers(b"cookie:cart=" + text), "quote")

    def test_an_empty_cookie_is_missing_and_other_empty_values_are_invalid(self):
        self.assertKey(COOKIE, headers(b'cookie:cart=; cart=""'), None)
        self.assertInvalid([QUERY, HEADER], query(b"room"), "1 to 512")
        self.assertInvalid(HEADER, headers(b"x-tenant:"), "1 to 512")

    def test_different_values_are_invalid(self):
        for pattern, scope in (
            (QUERY, query(b"room=a&%72oom=b")),
            (QUERY, query(b"room=a&room")),
            (HEADER, headers(b"x-tenant:a", b"x-tenant:b")),
            (HEADER, headers(b"x-tenant:a", b"x_tenant:b")),
            (COOKIE, headers(b"cookie:cart=a; cart=")),
            (COOKIE, headers(b"cookie:cart=a", b"cookie:cart=b")),
        ):
            self.assertInvalid(pattern, scope, "different values")

    def test_an_invalid_cookie_is_named(self):
        scope = headers(b"cookie:cart=x")
        self.assertInvalid("Cookie: cart={key:int}", scope, "delete the cookie 'cart'")

    def test_a_header_whose_name_is_not_in_lowercase_is_read(self):
        self.assertKey(HEADER, headers(b"X-Tenant:a"), "a")
        self.assertInvalid(HEADER, headers(b"x-tenant:a", b"X_Tenant:b"), "different values")

    def test_the_first_matching_pattern_decides(self):
        patterns = ("/chats/{key}", "/ws/{key:str}", QUERY)
        self.assertKey(patterns, http_scope(path="/ws/a", query_string=b"room=b&room=c"), "a")
        self.assertKey(patterns, query(b"room=b"), "b")
        self.assertKey(patterns, http_scope(), None)

    def test_a_slug_is_safe_as_a_file_name(self):
        for text in ("a-b_9", "x" * 100):
            self.assertKey("?k={key:slug}", query(f"k={text}".encode()), text)
        for text in (b"A", b"..", b"a/b", b"a%0A", b"a%00", b"%D9%A7", b"x" * 101):
            self.assertInvalid("?k={key:slug}", query(b"k=" + text), "lowercase")

    def test_an_invalid_pattern_is_refused_with_examples(self):
        queries = ("?{key}", "room={key}", "?a=1&b={key}", "/ws?room={key}", "?a={key:float}")
        others = ("Cookie: {key}", "cookie: a={key};", "X Y: {key}", "Host: {key}.org", [], [""])
        for pattern in (*queries, *others):
            self.assertIn(COOKIE, str(self.assertRaises(ValueError, KeyExtractor, pattern)))

    def test_a_list_has_only_patterns_with_one_converter(self):
        error = self.assertRaises(ValueError, KeyExtractor, ["/{key:int}", QUERY])
        self.assertIn("same converter", str(error))
        for key in ([QUERY, print], [[QUERY]], {QUERY}, QUERY.encode()):
            self.assertIn("list of patterns", str(self.assertRaises(TypeError, KeyExtractor, key)))


class Cases:
    async def test_all_patterns_reach_one_key(self):
        worker = await self.worker(key=[QUERY, HEADER, COOKIE])
        await worker.request("/", query_string=b"room=a")
        await worker.request("/", headers=[(b"x-tenant", b"a"), (b"cookie", b"cart=x")])
        await worker.request("/", headers=[(b"cookie", b"cart=b")])
        self.assertEqual((await worker.request("/", query_string=b"room=c&room=d")).status, 400)
        self.assertEqual(self.events, ["start a", "start b"])


class RouterTests(Cases, RouterTestCase):
    pass


class RingRouterTests(Cases, RingRouterTestCase):
    async def test_a_plain_key_cannot_lead_out_of_a_vnodes_folder(self):
        worker = await self.worker(key=["/rooms/{key}", QUERY, HEADER, COOKIE])
        requests = [worker.request(f"/rooms/{it}") for it in (".", "..", "../x", "a\\b", "a\0")]
        requests += (
            worker.request("/", query_string=b"room=" + it)
            for it in (b"%2e%2E", b"%2Fetc", b"a/b", b"..%5Cb", b"a%00")
        )
        lines = b"x-tenant: ../b", b"x-tenant: .. ", b'cookie: cart=".."', b'cookie: cart="\\057a"'
        requests += (worker.request("/", headers=headers(it)["headers"]) for it in lines)
        for request in requests:
            self.assertEqual((await request).status, 400, request.scope)
        self.assertIn("{key:str}", (await worker.request("/", query_string=b"room=a/b")).text)
        self.assertEqual(self.calls, [])
        for key in "...", ".a", "a..b", "%2F", "Ada Löw":
            self.assertEqual((await worker.request(f"/rooms/{key}")).status, 200)

    async def check_only_inner_slashes_are_admitted(self, key):
        worker = await self.worker(key=key)
        for name in ".", "..", "../a", "a/..", "a/../../b", "./a", "a/./b", "/a", "a\\b", "a\0":
            request = await worker.request("/", query_string=f"room={name}".encode())
            self.assertEqual(request.status, 400, name)
        for name in "org/team", "a../..b":
            await worker.request("/", query_string=f"room={name}".encode())
        self.assertEqual(self.events, ["start org/team", "start a../..b"])

    async def test_the_converter_str_cannot_lead_out_of_a_vnodes_folder(self):
        await self.check_only_inner_slashes_are_admitted("?room={key:str}")

    async def test_a_function_cannot_lead_out_of_a_vnodes_folder(self):
        await self.check_only_inner_slashes_are_admitted(lambda it: it["query_string"][5:].decode())

    async def test_a_plain_key_is_unrestricted_with_another_storage(self):
        names = "dump", "load", "drop", "has_data"
        storage = SimpleNamespace(**{it: getattr(self.storages["a"], it) for it in names})
        worker = await self.worker(key=QUERY, storage=storage)
        await worker.request("/", query_string=b"room=../a")
        self.assertEqual(self.events, ["start ../a"])
