"""The load generator's protocol-independent connection interface."""

from abc import ABC, abstractmethod
from collections import deque
from collections.abc import Callable, Mapping, Sequence
from typing import Any, Literal

from uring.client import ProtocolError
from uring.errors import OutcomeUnknown, UringError
from uring.utils.runtime.base import Runtime
from uring.utils.runtime.network import Network, Stream

type Kind = Literal["read", "write"]
type Request = tuple[Kind, Any]
"""A request's kind and its encoded form."""
type Sample = tuple[Kind | UringError, float, int]
"""A group of responses with the same outcome and latency: (kind or error, seconds, count)."""


class LoadConnection(ABC):
    """A connection to one server, with the callbacks ``on_samples`` and ``on_lost``.

    Responses are parsed only as far as needed to count them, because the load generator may be
    competing with the servers for CPU time.
    """

    stream: Stream

    def __init__(self, runtime: Runtime, endpoint: str) -> None:
        self.runtime = runtime
        self.endpoint = endpoint
        self.on_samples: Callable[[list[Sample]], None] = lambda samples: None
        self.on_lost: Callable[[UringError], None] = lambda error: None

    @staticmethod
    @abstractmethod
    def request(key: str, value: str | None) -> Request:
        """Build a put of ``value``, or a get if ``value`` is None."""

    @abstractmethod
    def send(self, requests: Sequence[Request], now: float) -> None:
        """Send all of ``requests`` in a single socket write."""

    @abstractmethod
    def receive(self, data: bytes, now: float) -> list[Sample]:
        """Parse the responses in ``data`` into samples.

        Raises a UringError if the connection can no longer be used, as after a malformed response.
        """

    async def open(self, network: Network, headers: Mapping[str, str], timeout: float) -> None:
        """Connect to the endpoint, or raise a UringError."""
        self.stream = await network.connect(self.endpoint, self, timeout)

    def close(self) -> None:
        self.stream.abort()

    def data_received(self, data: bytes) -> None:
        try:
            samples = self.receive(data, self.runtime.seconds())
        except UringError as error:
            self.on_lost(error)
        else:
            self.on_samples(samples)

    def connection_lost(self, reason: object) -> None:
        why = reason or "it was closed"
        self.on_lost(OutcomeUnknown(f"the connection to {self.endpoint} was lost ({why})"))


class SendTimes:
    """A queue of send times, to compute latencies for requests that are answered in order."""

    def __init__(self) -> None:
        self._sent: deque[tuple[float, int]] = deque()

    def sent(self, count: int, now: float) -> None:
        if count:
            self._sent.append((now, count))

    def answered(self, outcome: Kind | UringError, count: int, now: float) -> list[Sample]:
        """Mark the oldest ``count`` requests as answered, and return their latency samples."""
        samples: list[Sample] = []
        while count:
            if not self._sent:
                raise ProtocolError("more responses arrived than requests were sent")
            then, waiting = self._sent.popleft()
            taken = min(count, waiting)
            if taken < waiting:
                self._sent.appendleft((then, waiting - taken))
            samples.append((outcome, now - then, taken))
            count -= taken
        return samples
