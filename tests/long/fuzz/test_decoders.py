"""Arbitrary bytes, and good ones with damage, at every decoder."""

from hypothesis import given, settings
from hypothesis import strategies as st
from twisted.trial.unittest import SynchronousTestCase

from tests.long.fuzz.__main__ import mutated
from tests.long.fuzz.targets import TARGETS
from tests.support.properties import examples

names = st.sampled_from(sorted(TARGETS))


class DecoderTests(SynchronousTestCase):
    """Each refuses as it says that it does, or decodes what its encoder would have made."""

    def test_good_bytes(self) -> None:
        """The initial inputs of the fuzzer are valid."""
        for target in TARGETS.values():
            for good in target.good:
                target.run(good)

    @settings(max_examples=examples(400))
    @given(names, st.binary(max_size=200))
    def test_any_bytes(self, name: str, data: bytes) -> None:
        """Bytes that mean nothing."""
        TARGETS[name].run(data)

    @settings(max_examples=examples(1000))
    @given(names, st.data())
    def test_damaged_bytes(self, name: str, data: st.DataObject) -> None:
        """Good bytes with some cut out, repeated, put in or altered."""
        good = data.draw(st.sampled_from(list(TARGETS[name].good)))
        TARGETS[name].run(mutated(good, data.draw(st.randoms(use_true_random=False))))
