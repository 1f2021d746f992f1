"""Who gets the secret of a router."""

from tests.core.auth.permissions import ADMIN, NOBODY, READ, WRITE
from tests.core.auth.protected_site import TokenTestCase
from tests.support.commands import put
from uring.core.auth.permissions import ROUTER_SECRETS, needed, refusal
from uring.core.auth.tokens import Token, digest
from uring.core.keyspace.commands import DeleteRange, Put, Range, Txn
from uring.core.keyspace.keys import after
from uring.core.routers import secret

SECRET = "/routers/chats/secret"


class SecretTests(TokenTestCase):
    async def secret(self, who=WRITE, path=SECRET):
        response = await self.head("POST", path, None, who)
        self.assertEqual(response.code, 200, response.body)
        return bytes.fromhex(response.json()["secret"])

    async def test_each_router_has_one_secret_of_32_bytes(self):
        first = await self.secret()
        before = self.contents()
        self.assertEqual((len(first), await self.secret(ADMIN)), (32, first))
        self.assertEqual(self.contents(), before)
        self.assertNotEqual(await self.secret(path="/routers/chats2/secret"), first)

    async def test_loser_of_a_race_gets_the_secret_of_the_winner(self):
        write = secret.write

        async def write_late(engine, txn):
            self.do(Put(ROUTER_SECRETS + b"chats", b"winner"))
            return await write(engine, txn)

        self.patch(secret, "write", write_late)
        self.assertEqual(await self.secret(), b"winner")

    async def test_token_that_may_write_the_routers_keys_creates_and_gets_it(self):
        prefixes = "routers/chats/", "routers/chats", "routers/"
        found = [await self.secret(await self.add_token(WRITE, each)) for each in prefixes]
        self.assertEqual(set(found), {await self.secret()})

    async def test_other_tokens_neither_create_nor_get_it(self):
        prefixes = "routers/chats/keys/", "routers/chats2", "routers/chat/", "router-secret/"
        others = [await self.add_token(WRITE, each) for each in prefixes]
        others += [READ, await self.add_token(READ, "routers/chats/")]
        for _ in ("missing", "exists"):
            before = self.contents()
            for who in others:
                self.assertEqual((await self.head("POST", SECRET, None, who)).code, 403, who)
            self.assertEqual((await self.head("POST", SECRET, None, NOBODY)).code, 401)
            self.assertEqual(self.contents(), before)
            await self.secret()

    def test_permission_for_a_secret_covers_no_other_key(self):
        token = Token("0" * 16, digest("password"), WRITE, ("routers/chats/",), "")
        key = ROUTER_SECRETS + b"chats"
        for other in (put("other", "v"), Put(key + b"2", b"v")):
            self.assertIsNotNone(refusal(token, needed(Txn((), (Put(key, b"v"), other)))))
        both = Txn((), (Put(key, b"v"), Range(key, after(ROUTER_SECRETS))))
        self.assertIsNotNone(refusal(token, needed(both)))
        self.assertIsNotNone(refusal(token, needed(DeleteRange(key, after(ROUTER_SECRETS)))))

    async def test_listing_of_all_keys_does_not_show_it(self):
        await self.secret()
        listing = await self.head("GET", "/kv", None, ADMIN)
        self.assertEqual(listing.json()["items"], [])
        self.assertEqual((await self.head("GET", SECRET, None, ADMIN)).code, 405)

    async def test_invalid_name_is_rejected(self):
        for name in ("chats%2Fkeys", "a" * 201, "%00"):
            response = await self.head("POST", f"/routers/{name}/secret", None, WRITE)
            self.assertEqual(response.code, 400, name)
