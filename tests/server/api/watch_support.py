"""A site that serves watches, and a parser for its server-sent events."""

import msgspec

from tests.support.commands import put
from tests.support.http import SiteTestCase
from uring.core.keyspace.commands import Command, Compact


class WatchTestCase(SiteTestCase):
    def do(self, *commands: Command) -> None:
        for command in commands:
            self.engine.submit([command], lambda result: None)

    def puts(self, first: int, last: int) -> None:
        """Store a key at each of these revisions; the first change ever has revision 2."""
        self.do(*[put(f"k{number}", str(number)) for number in range(first, last + 1)])

    def compact(self, revision: int) -> None:
        """Forget the changes before ``revision``."""
        self.do(Compact(revision))

    def sweep(self, seconds: float) -> None:
        self.clock.advance(seconds)
        self.engine.hub.sweep()


class Events:
    """The parsed content of a stream."""

    def __init__(self, received: bytes) -> None:
        _, _, body = received.partition(b"\r\n\r\n")
        text = b""
        while body:
            size, separator, rest = body.partition(b"\r\n")
            if not separator or len(rest) < int(size, 16) + 2:
                break
            text += rest[: int(size, 16)]
            body = rest[int(size, 16) + 2 :]
        self.events = []
        for block in text.decode().split("\n\n")[:-1]:
            fields = dict(line.split(": ", 1) for line in block.split("\n"))
            number = fields.get("id")
            self.events.append(
                (
                    fields.get("event", "message"),
                    None if number is None else int(number),
                    msgspec.json.decode(fields["data"]),
                )
            )
