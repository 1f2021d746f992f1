"""The address of an etcd cluster."""

import os

from twisted.trial.unittest import SynchronousTestCase

from uring.etcd_engine.address import Login, parse, without_password


class AddressTests(SynchronousTestCase):
    def test_parse(self):
        """An address has one or more endpoints, and perhaps a prefix."""
        found = parse("etcd://a:2379,b:2379")
        self.assertEqual((found.endpoints, found.prefix), (("a:2379", "b:2379"), b"/uring/"))
        found = parse("etcds://a:2379/teams/x@y")
        self.assertEqual((found.endpoints, found.prefix), (("https://a:2379",), b"/teams/x@y/"))
        self.assertEqual(parse("etcd://[::1]:2379/x@y").endpoints, ("[::1]:2379",))
        found = parse("etcds://a:2379?ca=/x.pem&cert=c.pem&key=/c.key")
        certificate = os.path.abspath("c.pem"), "/c.key"
        self.assertEqual((found.ca, found.certificate), ("/x.pem", certificate))
        for wrong in ("etcd://a:1?ca=x", "etcds://a:1?cert=x", "etcds://a:1?x=y"):
            self.assertRaises(ValueError, parse, wrong)
        for wrong in ("a:2379", "etcd://", "etcd://a", "etcd://a:1,", "http://a:2379"):
            self.assertRaises(ValueError, parse, wrong)

    def test_login(self):
        """The password is in a file, or in the address."""
        self.assertEqual(parse("etcds://me@a:1?password-file=/p").login, Login("me", "", "/p"))
        self.assertEqual(parse("etcds://me:p%2F@:w@a:1,b:2/x").login, Login("me", "p/@:w"))
        for wrong in ("me@a:1", "a:1?password-file=p", "me:w@a:1?password-file=p", ":w@a:1"):
            self.assertRaises(ValueError, parse, f"etcds://{wrong}")

    def test_a_password_leaves_the_machine_unencrypted_only_with_etcd_plus_http(self):
        for place in ("me:w@a:1", "me@127.0.0.1:1,[2001:db8::1]:1?password-file=p"):
            self.assertIn(
                "etcd+http://", str(self.assertRaises(ValueError, parse, f"etcd://{place}"))
            )
        self.assertEqual(parse("etcd+http://me:w@a:1").endpoints, ("a:1",))
        self.assertEqual(parse("etcd://me:w@localhost:1").endpoints, ("localhost:1",))

    def test_the_clients_ca_or_certificate_implies_tls(self):
        for files in (("ca.pem", None), (None, ("c.pem", "c.key"))):
            found = parse("etcd://a:1,[::1]:1").with_defaults(*files)
            self.assertEqual(found.endpoints, ("https://a:1", "[::1]:1"))
            self.assertEqual(parse("etcd+http://a:1").with_defaults(*files).endpoints, ("a:1",))
        self.assertRaises(ValueError, parse, "etcd+http://a:1?ca=x")

    def test_password_is_not_shown(self):
        for wrong in (
            "etcd://me:secret/secret@a:1",
            "etcd://me:secret?secret@a:1",
            "etcd://me:secret@a",
            "etcd://me@a:1?password=secret",
            "http://me:secret@a:1",
        ):
            self.assertNotIn("secret", str(self.assertRaises(ValueError, parse, wrong)))
            self.assertNotIn("secret", without_password(wrong))
        self.assertNotIn("secret", repr(parse("etcds://me:secret@a:1")))
        self.assertEqual(without_password("etcd://me:12,3@a:1/x"), "etcd://me:***@a:1/x")
        self.assertEqual(without_password("etcd://a:1,b:2/x@y"), "etcd://a:1,b:2/x@y")
