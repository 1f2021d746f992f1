"""Random names and values, which are as uneven as real ones."""

from random import Random

_WORDS = ("order", "eu-west", "Zürich", "user@example.org", "東京", "v2.1", "daily_report", "x")
_TEXT = 'a line with "quotes", a \\ and an é\n'
VALUE_CHARACTERS_MAX = 20_000


class Inputs(Random):
    def names(self, count: int, separator: str = "/") -> list[str]:
        """Return distinct names of different depths, in no order."""
        return [
            separator.join([*self.choices(_WORDS, k=self.randint(1, 4)), f"{number:x}"])
            for number in self.sample(range(16**6), count)
        ]

    def value(self) -> str:
        """Return a text that is usually short, and now and then a hundred times as long."""
        return text(min(int(20 * self.paretovariate(1.2)), VALUE_CHARACTERS_MAX))

    def tenant(self, count: int) -> str:
        """Return one of ``count`` tenants.  The first few have most of the load."""
        return f"tenant-{int(count ** self.random())}"


def text(length: int) -> str:
    return (_TEXT * (length // len(_TEXT) + 1))[:length]
