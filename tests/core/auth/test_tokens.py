"""The rules for adding, storing and finding access tokens."""

from functools import partial

import msgspec
from twisted.internet.defer import Deferred

from tests.core.auth.token_support import ADMIN, READER, TokenTestCase
from uring.core.auth import tokens
from uring.core.auth.tokens import NO_SECRET, Token, digest
from uring.core.engine.requests import update
from uring.core.keyspace.limits import KEY_BYTES_MAX
from uring.errors import BadRequest, Conflict, NotFound


class AddingTests(TokenTestCase):
    def test_the_number_of_tokens_is_limited(self):
        self.patch(tokens, "TOKENS_MAX", 2)
        self.add(ADMIN)
        self.add(READER)
        self.assert_refused(Token("c" * 16, digest("third"), "read"), Conflict, "already 2 tokens")

    def test_the_size_of_all_tokens_is_limited(self):
        self.add(ADMIN)
        self.patch(tokens, "VALUE_BYTES_MAX", 1000)
        large = Token("c" * 16, digest("third"), "read", ("x" * 1000,))
        self.assert_refused(large, Conflict, "all tokens together can have at most 1000 bytes")

    def test_the_other_tokens_are_not_decoded_again(self):
        self.add(ADMIN)
        before = self.access.find(f"{ADMIN.id}.secret")
        self.add(READER)
        self.assertIs(self.access.find(f"{ADMIN.id}.secret"), before)

    def test_a_new_token_cannot_replace_one_with_the_same_id(self):
        self.add(ADMIN)
        self.assert_refused(Token(ADMIN.id, digest("other"), "read"), Conflict, "already exists")
        self.assertEqual(self.access.find(f"{ADMIN.id}.secret").role, "admin")

    def test_a_certificate_cannot_have_two_roles(self):
        self.add(ADMIN)
        self.add(Token("b" * 16, NO_SECRET, "read", name="shop"))
        second = Token("c" * 16, NO_SECRET, "admin", name="shop")
        self.assert_refused(second, Conflict, "already has the role read")
        self.assertEqual(self.access.find_certificate("shop").role, "read")

    def test_only_the_owner_of_a_certificate_can_make_it_the_first_token(self):
        token = Token("a" * 16, NO_SECRET, "admin", name="operator")
        for certificate in (None, "shop"):
            self.assert_refused(token, Conflict, "all others lose their access", certificate)
        self.add(token, "operator")
        self.assertTrue(self.access.required)

    def test_a_certificate_token_needs_a_name(self):
        """Otherwise it would match every certificate that has no name."""
        self.add(ADMIN)
        self.assert_refused(Token("b" * 16, NO_SECRET, "read"), BadRequest, "needs its name")

    def test_an_unknown_role_is_refused(self):
        """Storing it would damage the whole token list."""
        self.add(ADMIN)
        self.assert_refused(Token("b" * 16, digest("x"), "root"), BadRequest, "must be one of")

    def test_empty_and_oversized_prefixes_are_refused(self):
        self.add(ADMIN)
        for prefix in ("", "x" * (KEY_BYTES_MAX + 1)):
            token = Token("b" * 16, digest("x"), "read", ("jobs/", prefix))
            self.assert_refused(token, BadRequest, "a prefix must have")

    def test_a_name_that_cannot_be_encoded_is_refused(self):
        token = Token("a" * 16, digest("x"), "admin", name="\ud800")
        self.assert_refused(token, BadRequest, "surrogate")


class RemovingTests(TokenTestCase):
    def test_a_name_in_place_of_an_id_is_refused_with_advice(self):
        self.add(Token(ADMIN.id, ADMIN.digest, "admin", name="shop"))
        removing = update(self.engine, tokens.QUERY, partial(tokens.remove, name="shop"))
        failure = self.failureResultOf(Deferred.fromCoroutine(removing), NotFound)
        self.assertIn("uring token list", failure.getErrorMessage())

    def test_the_only_token_stays_and_the_refusal_names_both_ways_on(self):
        self.add(ADMIN)
        removing = update(self.engine, tokens.QUERY, partial(tokens.remove, name=ADMIN.id))
        failure = self.failureResultOf(Deferred.fromCoroutine(removing), Conflict)
        self.assertIn("uring token add admin --role admin", failure.getErrorMessage())
        self.assertIn(f"uring token remove {ADMIN.id} --disable-auth", failure.getErrorMessage())
        self.assertTrue(self.access.required)

    def test_disabling_authentication_removes_every_token(self):
        self.add(ADMIN)
        self.add(READER)
        remove = partial(tokens.remove, name=ADMIN.id, disable_auth=True)
        self.successResultOf(Deferred.fromCoroutine(update(self.engine, tokens.QUERY, remove)))
        self.assertFalse(self.access.required)


class FindingTests(TokenTestCase):
    def test_a_token_is_found_only_with_its_own_secret(self):
        self.add(ADMIN)
        self.add(READER)
        self.assertEqual(self.access.find(f"{ADMIN.id}.secret").id, ADMIN.id)
        for secret in ("", ".", ".secret ", ".another secret", ".\ud800"):
            self.assertIsNone(self.access.find(ADMIN.id + secret), ascii(secret))

    def test_an_oversized_token_is_refused_even_if_its_secret_matches(self):
        secret = "s" * tokens.TEXT_BYTES_MAX
        self.add(Token(ADMIN.id, digest(secret), "admin"))
        self.assertIsNone(self.access.find(f"{ADMIN.id}.{secret}"))

    def test_the_id_of_a_certificate_token_gives_no_access(self):
        self.add(Token(ADMIN.id, NO_SECRET, "admin", name="operator"), "operator")
        self.assertIsNone(self.access.find(ADMIN.id))
        self.assertIsNone(self.access.find(f"{ADMIN.id}."))

    def test_a_certificate_does_not_get_the_role_of_a_secret_token_with_its_name(self):
        self.add(Token(ADMIN.id, ADMIN.digest, "admin", name="shop"))
        self.assertIsNone(self.access.find_certificate("shop"))

    def test_the_initial_token_is_not_accepted_once_tokens_are_stored(self):
        self.add(ADMIN)
        self.access.presume(Token("c" * 16, digest("initial"), "admin"))
        self.assertIsNone(self.access.find(f"{'c' * 16}.initial"))
        self.assertIsNotNone(self.access.find(f"{ADMIN.id}.secret"))

    def test_a_stored_list_with_an_unknown_role_counts_as_damaged(self):
        value = msgspec.msgpack.encode([ADMIN, Token("b" * 16, digest("x"), "root")])
        self.assertIn("damaged", str(self.assertRaises(Conflict, tokens.decode, value)))
