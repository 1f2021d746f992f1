"""A router's options, and how it finds a request's key."""

from datetime import timedelta
from types import SimpleNamespace
from unittest.mock import patch

from fastapi import FastAPI
from fastapi.middleware.gzip import GZipMiddleware
from twisted.trial.unittest import SynchronousTestCase

from tests.integrations.asgi.support import RouterTestCase
from tests.selection import slow
from uring.client.asyncio import Client
from uring.integrations.asgi import Router
from uring.integrations.asgi.keys import InvalidKey, KeyExtractor

UUID = "12345678-1234-5678-1234-56781234abcd"


def key_of(pattern, path, **fields):
    return KeyExtractor(pattern).of({"path": path, **fields})


class KeyTests(SynchronousTestCase):
    def test_a_pattern_matches_whole_segments_at_the_start_of_the_path(self):
        for path in ("/a.b/x", "/a.b/x/", "/a.b/x/y/z"):
            self.assertEqual(key_of("/a.b/{key}", path), "x")
        for path in ("/", "/a.b", "/a.b/", "/a.bc/x", "/aXb/x", "/z/a.b/x", "*"):
            self.assertIsNone(key_of("/a.b/{key}", path), path)

    def test_segments_after_the_key_must_match(self):
        paths = ("/x/live", "/x/live/1", "/x/lively", "/x")
        self.assertEqual([key_of("/{key}/live", it) for it in paths], ["x", "x", None, None])

    def test_the_root_path_is_ignored_whether_or_not_the_path_has_it(self):
        self.assertEqual(key_of("/r/{key}", "/api/r/x", root_path="/api"), "x")
        self.assertEqual(key_of("/r/{key}", "/r/x", root_path="/api"), "x")
        self.assertEqual(key_of("/rooms/{key}", "/rooms/x", root_path="/r"), "x")

    def test_all_spellings_of_a_number_or_a_uuid_are_one_key(self):
        for text in ("7", "07", "+7", "7.0", " 7 "):
            self.assertEqual(key_of("/{key:int}", f"/{text}"), "7")
        for text in (UUID.upper(), UUID.replace("-", ""), f"urn:uuid:{UUID}", f"{{{UUID}}}"):
            self.assertEqual(key_of("/{key:uuid}", f"/{text}"), UUID)

    def test_a_key_that_cannot_be_parsed_is_invalid(self):
        for text in ("x", "7.5", "1_0", "1e3", "٧", "9" * 5000):
            self.assertRaises(InvalidKey, key_of, "/{key:int}", f"/{text}")
        self.assertRaises(InvalidKey, key_of, "/{key:uuid}", f"/{UUID[1:]}")

    def test_a_key_has_1_to_512_bytes_of_unicode(self):
        self.assertEqual(key_of("/r/{key}", "/r/" + "é" * 256), "é" * 256)
        for path in ("/r//x", "/r/" + "é" * 257, "/r/\udcff"):
            self.assertRaises(InvalidKey, key_of, "/r/{key}", path)

    def test_a_function_returns_a_string_or_none(self):
        self.assertEqual(key_of(lambda scope: scope["path"], "/a/b"), "/a/b")
        self.assertIsNone(key_of(lambda scope: None, "/"))
        for key in ("", b"x", 7):
            self.assertRaises(InvalidKey, key_of, lambda scope, key=key: key, "/")


class OptionTests(SynchronousTestCase):
    def refused(self, kind, text, app=print, name="rooms", **options):
        options = {"key": "/{key}", "client": Client("127.0.0.1:1"), **options}
        self.assertIn(text, str(self.assertRaises(kind, Router, app, name, **options)))

    def test_an_invalid_pattern_is_refused_with_an_example(self):
        patterns = ("", "/r", "r/{key}", "/r/{id}", "/r/x{key}", "/{key}/{key}", "/{a}/{key}")
        for pattern in (*patterns, "/{key:path}", "//{key}"):
            self.refused(ValueError, '"/chats/{key}"', key=pattern)

    def test_arguments_of_the_wrong_kind_are_refused(self):
        async def function(argument):
            pass

        async def generator(owned):
            yield

        self.refused(TypeError, "ASGI application", app="main:app")
        self.refused(TypeError, "key must be", key=None)
        self.refused(TypeError, "async def", key=function)
        self.refused(TypeError, "asyncio.Client", client="127.0.0.1:1")
        for lifespan in (function, generator, 7):
            self.refused(TypeError, "asynccontextmanager", lifespan=lifespan)

    def test_an_invalid_name_is_refused(self):
        for name in ("", "a/b", "a\n", "x" * 201):
            self.refused(ValueError, "name", name=name)

    def test_an_invalid_number_is_refused_by_name(self):
        for name in ("idle", "ttl", "silent_for", "timeout", "shutdown_timeout", "max_keys"):
            for value in (-1, float("nan"), "1", True):
                self.refused(Exception, name, **{name: value})
        for name, value in (("max_keys", 0), ("max_keys", 9001), ("timeout", 0), ("ttl", 0)):
            self.refused(ValueError, name, **{name: value})

    def test_times_can_be_timedeltas(self):
        names = ("idle", "ttl", "silent_for", "timeout", "shutdown_timeout")
        times = dict.fromkeys(names, timedelta(seconds=20))
        Router(print, "rooms", key="/{key}", client=Client("127.0.0.1:1"), **times)

    def test_an_unusable_address_is_refused(self):
        self.refused(ValueError, "HOST:PORT", listen="http://127.0.0.1:1")
        self.refused(ValueError, "advertise=", listen="0.0.0.0:0")
        self.refused(ValueError, "wildcard", advertise="::")

    def test_a_cluster_with_tls_needs_a_certificate_or_plaintext(self):
        self.refused(ValueError, "cert_key=", client=Client("https://127.0.0.1:1"))
        self.refused(ValueError, "not both", cert="worker.pem", plaintext=True)


class RequestKeyTests(RouterTestCase):
    async def test_an_invalid_key_gets_400_and_never_reaches_the_application(self):
        worker = await self.worker(key="/rooms/{key:int}")
        response = await worker.request("/rooms/x")
        denial = await worker.socket("/rooms/x", extensions={"websocket.http.response": {}})
        self.assertEqual((response.status, denial.status), (400, 400))
        self.assertIn("integer", response.text)
        self.assertEqual((await worker.socket("/rooms/x")).sent[0]["type"], "websocket.close")
        self.assertEqual(self.calls, [])

    @slow
    async def test_unusual_keys_stay_apart(self):
        owner, other = await self.pair(key=lambda scope: scope["path"])
        keys = ["a/b", "a%2Fb", "..", "\x00", "é", "e\u0301", " ", "😀" * 128]
        for key in keys:
            await owner.app.claim(key)
            self.assertEqual((await other.request(key)).text, "a")
        self.assertEqual(self.events[1:], [f"start {key}" for key in keys])

    async def test_the_root_path_that_fastapi_sets_is_ignored_too(self):
        api = FastAPI(root_path="/api")
        api.get("/rooms/{key}")(lambda: None)
        worker = await self.worker(app=api)
        for path in ("/api/rooms/x", "/rooms/y"):
            self.assertEqual((await worker.request(path)).status, 200)
        self.assertEqual(self.events, ["start x", "start y"])

    async def assertRoot(self, app, root):
        worker = await self.worker(app=app)
        await worker.request(f"{root}/rooms/x")
        self.assertEqual(self.events[:1], ["start x"])

    @slow
    async def test_the_root_path_is_found_behind_middleware_that_copies_the_scope(self):
        class Copying:
            def __init__(self, inner):
                self.inner = inner

            async def __call__(self, scope, receive, send):
                await self.inner(dict(scope), receive, send)

        await self.assertRoot(Copying(GZipMiddleware(FastAPI(root_path="/api"))), "/api")

    async def test_the_root_path_is_found_behind_middleware_that_is_a_function(self):
        async def middleware(scope, receive, send):
            await api(scope, receive, send)

        api = FastAPI(root_path="/api")
        await self.assertRoot(middleware, "/api")

    async def test_djangos_script_name_is_a_root_path(self):
        settings = SimpleNamespace(configured=True, FORCE_SCRIPT_NAME="/shop/")
        # On Python 3.15, patch() inspects the original, which would load Django's lazy settings.
        self.enterContext(patch.dict("django.conf.__dict__", settings=settings))
        await self.assertRoot(self.application("a"), "/shop")
