"""Durations and sizes."""

from twisted.trial.unittest import SynchronousTestCase

from uring.utils.inputs.units import format_duration, format_size, parse_duration, parse_size

MALFORMED = ("", "s", "-1", "-1s", "nan", "1,5", "1..5", "5x", "9" * 5000 + "x", True, None, [1])


class DurationTests(SynchronousTestCase):
    def test_forms(self):
        """A duration is a number of seconds, or numbers with units."""
        for given, seconds in {
            30: 30,
            "0.5": 0.5,
            " 1e3 ": 1000,
            "inf": float("inf"),
            "250ms": 0.25,
            "30S": 30,
            "5\u00a0min": 300,
            "1.5h": 5400,
            "1h 30m": 5400,
            "2 days": 172_800,
            "1w": 604_800,
        }.items():
            self.assertEqual(parse_duration(given), seconds, given)

    def test_other_unit(self):
        """The unit of the result is also that of a bare number."""
        self.assertEqual([parse_duration(each, "ms") for each in ("100", "0.1s")], [100, 100])

    def test_refused(self):
        """Malformed or ambiguous input gets one short line with examples."""
        for given in (*MALFORMED, "1M", "1h30", "1,5h", "5MiB", 10**400):
            error = self.assertRaises(ValueError, parse_duration, given)
            self.assertRegex(str(error), r"\A.{2,70} is not a duration; write it like .*30s.*\Z")

    def test_format(self):
        """A duration is shown in the largest unit that divides it."""
        shown = [format_duration(each) for each in (0, 0.001, 90, 3600, 30 * 86400)]
        self.assertEqual(shown, ["0s", "1ms", "90s", "1h", "30d"])


class SizeTests(SynchronousTestCase):
    def test_forms(self):
        """KiB, Ki and K are binary, and kB is decimal."""
        for given, size in {
            4096: 4096,
            "0": 0,
            "100 bytes": 100,
            "64MiB": 64 << 20,
            "64 mib": 64 << 20,
            "64Mi": 64 << 20,
            "64M": 64 << 20,
            "1.5GiB": 3 << 29,
            "1.1kB": 1100,
            "64MB": 64_000_000,
        }.items():
            self.assertEqual(parse_size(given), size, given)

    def test_other_unit(self):
        """A size in a larger unit is rounded up, so that it does not become 0."""
        sizes = [parse_size(each, "MiB") for each in ("64", "1GiB", "1B", "16MB")]
        self.assertEqual(sizes, [64, 1024, 1, 16])

    def test_refused(self):
        """Malformed input gets an error with examples."""
        for given in (*MALFORMED, "inf", "1.5", "1MiB 1KiB", "5s"):
            self.assertIn("64MiB", str(self.assertRaises(ValueError, parse_size, given)))

    def test_format(self):
        """A size is shown exactly."""
        shown = [format_size(each) for each in (0, 1000, 1024, 3 << 29)]
        self.assertEqual(shown, ["0 bytes", "1000 bytes", "1 KiB", "1536 MiB"])
