"""The transfer of a vnode from one ring member to another.

Messages are JSON objects, each after its length in four bytes, and each is acknowledged:

    -> {"HandoffStart":{"src":"n1","vnode":4,"began":17}}      <- {"ack":"HandoffStart","next":0}
    -> {"HandoffData":{"vnode":4,"chunk":0,"data":"..."}}      <- {"ack":"HandoffData","chunk":0}
    -> {"HandoffFinish":{"vnode":4}}                           <- {"ack":"HandoffFinish"}

``data`` is base64.  ``next`` is the first chunk that is missing, where the transfer continues.
"""

from __future__ import annotations

from base64 import b64decode, b64encode
from collections.abc import Callable
from typing import Any, Protocol

import msgspec
from twisted.internet.defer import Deferred, DeferredLock, DeferredQueue
from twisted.internet.protocol import Factory, connectionDone
from twisted.logger import Logger
from twisted.protocols.basic import Int32StringReceiver
from twisted.python.failure import Failure

from uring.client.transport.json_text import json_or_text
from uring.errors import Unavailable
from uring.runtime.twisted_hostnames import HostEndpoint

CHUNK_BYTES_MAX = 1024 * 1024
FRAME_BYTES_MAX = CHUNK_BYTES_MAX * 4 // 3 + 1024
_log = Logger(namespace="uring.ring")


class Vnodes(Protocol):
    """The storage interface that you implement for a ring member.

    All methods are coroutines.  If one raises, the transfer is retried later.  ``began`` identifies
    a transfer; later transfers have higher numbers.  A new transfer of a vnode replaces the data
    from earlier ones.
    """

    async def opened(self, vnode: int) -> None:
        """Prepare to serve ``vnode``, which this member now owns.

        Called at startup for each vnode the member owns, and whenever it receives one.
        """

    async def frozen(self, vnode: int) -> None:
        """Finish all requests for ``vnode``, which is out of service and about to be sent."""

    async def chunk(self, vnode: int, number: int) -> bytes | None:
        """Return a chunk of a frozen vnode, or None after the last; must be deterministic."""

    async def closed(self, vnode: int) -> None:
        """Delete ``vnode``: another member owns it, and has all of its data.

        Not called if the vnode was given to another member without the data, or if the receiver has
        already handed it off again: old data may then remain.
        """

    async def begin(self, vnode: int, source: str, began: int) -> int:
        """Begin or resume a transfer; return the number of the first chunk that is missing."""

    async def store(self, vnode: int, began: int, number: int, data: bytes) -> None:
        """Keep a chunk; it must be durable before :meth:`complete` returns."""

    async def complete(self, vnode: int, began: int) -> None:
        """Make the transfer durable: all chunks were sent."""


class Receiver(Int32StringReceiver):
    """Stores the vnodes that another member sends."""

    MAX_LENGTH = FRAME_BYTES_MAX

    def __init__(self, vnodes: Vnodes) -> None:
        self._vnodes = vnodes
        self._lock = DeferredLock()
        self._began: dict[int, int] = {}

    def stringReceived(self, string: bytes) -> None:
        self._lock.run(lambda: Deferred.fromCoroutine(self._handle(string)))

    async def _handle(self, data: bytes) -> None:
        try:
            ack = await self._store(json_or_text(data))
        except Exception as problem:
            _log.failure("a part of a vnode could not be stored")
            ack = {"ack": "", "error": f"{type(problem).__name__}: {problem}"}
        self.sendString(msgspec.json.encode(ack))

    async def _store(self, message: object) -> dict[str, Any]:
        began = self._began
        match message:
            case {"HandoffStart": {"src": str(source), "vnode": int(vnode), "began": int(start)}}:
                missing = await self._vnodes.begin(vnode, source, start)
                began[vnode] = start
                return {"ack": "HandoffStart", "next": missing}
            case {
                "HandoffData": {"vnode": int(vnode), "chunk": int(number), "data": str(data)}
            } if vnode in began:
                content = b64decode(data, validate=True)
                await self._vnodes.store(vnode, began[vnode], number, content)
                return {"ack": "HandoffData", "chunk": number}
            case {"HandoffFinish": {"vnode": int(vnode)}} if vnode in began:
                await self._vnodes.complete(vnode, began.pop(vnode))
                return {"ack": "HandoffFinish"}
        return {"ack": "", "error": "not a valid message, or HandoffStart is missing"}


class Sender(Int32StringReceiver):
    """Keeps the acknowledgements of a member."""

    MAX_LENGTH = FRAME_BYTES_MAX

    def __init__(self) -> None:
        self.acks: DeferredQueue[bytes] = DeferredQueue()

    def stringReceived(self, string: bytes) -> None:
        self.acks.put(string)

    def connectionLost(self, reason: Failure = connectionDone) -> None:
        self.acks.put(b'{"error":"the connection is lost"}')


def factory(protocol: Callable[[], Int32StringReceiver]) -> Factory:
    """Return a factory that creates a ``protocol`` for each connection."""
    found: Any = Factory()
    found.protocol, found.noisy = protocol, False
    return found


async def send_vnode(
    reactor: Any, address: str, timeout: float, vnodes: Vnodes, source: str, vnode: int, began: int
) -> None:
    """Send all of a frozen vnode to the member at ``address``.

    Returns once the member has stored all of it durably, otherwise raises Unavailable.  Another
    call with the same ``began`` sends only the chunks that are missing.
    """
    host, _, port = address.rpartition(":")
    endpoint = HostEndpoint(reactor, host.strip("[]"), int(port), timeout=timeout)
    sender: Any = None

    async def send(name: str, **fields: Any) -> dict[str, Any]:
        sender.sendString(msgspec.json.encode({name: fields}))
        ack: dict[str, Any] = msgspec.json.decode(
            await sender.acks.get().addTimeout(timeout, reactor)
        )
        if "error" in ack:
            raise Unavailable(ack["error"])
        return ack

    try:
        sender = await endpoint.connect(factory(Sender))
        number = (await send("HandoffStart", src=source, vnode=vnode, began=began))["next"]
        while (data := await vnodes.chunk(vnode, number)) is not None:
            await send("HandoffData", vnode=vnode, chunk=number, data=b64encode(data).decode())
            number += 1
        await send("HandoffFinish", vnode=vnode)
    except Exception as error:
        raise Unavailable(f"vnode {vnode} cannot be sent to {address}: {error}") from error
    finally:
        if sender is not None:
            sender.transport.abortConnection()
