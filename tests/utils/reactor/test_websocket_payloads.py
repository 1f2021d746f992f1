"""The replacements for autobahn's native extension."""

from importlib import import_module
from itertools import cycle

from autobahn.websocket import protocol
from twisted.trial.unittest import SynchronousTestCase

from uring.utils.reactor.websocket_payloads import Masker, Utf8Validator


class PayloadTests(SynchronousTestCase):
    def test_the_server_uses_nothing_of_the_native_extension(self):
        import_module("uring.server.api.websocket.protocol")
        modules = {str(getattr(each, "__module__", "")) for each in vars(protocol).values()}
        self.assertEqual([name for name in modules if "nvx" in name], [])

    def test_a_payload_is_unmasked_wherever_it_is_split(self):
        data = bytes(range(50))
        expected = bytes(a ^ b for a, b in zip(data, cycle(b"mask")))
        for cut in range(len(data)):
            masker = Masker(b"mask")
            self.assertEqual(masker.process(data[:cut]) + masker.process(data[cut:]), expected)
            self.assertEqual(masker.pointer(), len(data))

    def test_a_text_gets_the_same_verdict_wherever_it_is_split(self):
        validator = Utf8Validator()
        for data, verdict in {
            b"a\xc0\x80b": (False, False),
            b"\xed\xa0\x80": (False, False),
            b"\xf4\x90\x80\x80": (False, False),
            b"a\xe2\x82": (True, False),
            "aé€\U0001f600".encode(): (True, True),
        }.items():
            for cut in range(len(data) + 1):
                validator.reset()
                validator.validate(data[:cut])
                self.assertEqual(validator.validate(data[cut:])[:2], verdict)
