"""The requests, sockets and tasks that keep a key in this process."""

import math
from abc import ABC, abstractmethod
from typing import Literal

UseKind = Literal["read", "request", "upload", "download", "events", "socket", "background", "task"]
"""What a use of a key is doing at the moment:

read
    A GET or HEAD request, or a socket's handshake, that has not been answered.
request
    Any other request that has not been answered.
upload
    Such a request, while its body is arriving.
download
    A response that has begun, and is not an event stream.
events
    A GET request that is being answered with ``text/event-stream``.
socket
    An accepted WebSocket.
background
    A call that goes on after its response is complete.
task
    A task of ``owned.spawn``.
"""


class Use(ABC):
    """Something that keeps a key live while it runs: a request, a WebSocket or a spawned task."""

    began = 0.0
    interrupted_at = math.inf
    has_noticed_disconnect = False
    """Whether the application knows that its client is gone, and so is probably cleaning up."""
    may_evict = False
    """Whether a full worker may end another key to make room for this call's key."""

    @property
    @abstractmethod
    def kind(self) -> UseKind:
        """What the use is doing now, such as "upload" or "socket".  It changes over time."""

    @property
    def waiting_since(self) -> float:
        """Since when a call has been waiting for the rest of its request, or else infinity."""
        return math.inf

    @abstractmethod
    def is_in_thread(self) -> bool:
        """Return whether the use is waiting for code that runs in a thread.  This can be slow."""

    @abstractmethod
    def interrupt(self) -> None:
        """Disconnect a call's client, and tell the application so.  For a task, cancel it."""

    @abstractmethod
    def cancel(self) -> None:
        """Cancel the task of a use that has kept running after it was interrupted."""
