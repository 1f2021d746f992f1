"""The values that are stored for short names, and read back."""

from twisted.trial.unittest import SynchronousTestCase

from tests.long.faults.values import BYTES_MAX, BYTES_MIN, answered, long, short


class ValueTests(SynchronousTestCase):
    def test_sizes(self) -> None:
        """Values have all sizes, and each one gives its name back."""
        values = [long(f"{client}.{count}") for client in range(10) for count in range(100)]
        sizes = [len(value or "") for value in values]
        self.assertTrue(BYTES_MIN <= min(sizes) < 30 and 50_000 < max(sizes) <= BYTES_MAX)
        self.assertEqual(short(values[205]), "2.5")
        self.assertEqual(answered((False, values[205])), (False, "2.5"))

    def test_damaged(self) -> None:
        """A value that lost a part of itself is not taken for the one that was written."""
        value = max((long(f"1.{count}") or "" for count in range(100)), key=len)
        self.assertNotIn(short(value[:-1]), {f"1.{count}" for count in range(100)})
        self.assertIsNone(short(None))
