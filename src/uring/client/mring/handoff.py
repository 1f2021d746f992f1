"""Transfers a vnode's data from one ring member to another.

Each message is a JSON object with a four-byte length prefix, and the receiver acknowledges it::

    -> {"HandoffStart":{"src":"n1","dst":"n2","cluster":"...","vnode":4,"began":17}}
    <- {"ack":"HandoffStart","next":0}
    -> {"HandoffData":{"vnode":4,"chunk":0,"data":"..."}}
    <- {"ack":"HandoffData","chunk":0}
    -> {"HandoffFinish":{"vnode":4}}
    <- {"ack":"HandoffFinish"}

``data`` is base64-encoded.  ``next`` is the first chunk that the receiver is missing, so an
interrupted transfer resumes there.  ``cluster`` is the ID of the sender's cluster.
"""

from base64 import b64decode, b64encode
from collections.abc import Awaitable, Callable
from typing import Any, NamedTuple, Protocol

import msgspec
from twisted.internet.defer import Deferred, DeferredLock, DeferredQueue
from twisted.internet.protocol import Factory, connectionDone
from twisted.logger import Logger
from twisted.protocols.basic import Int32StringReceiver
from twisted.python.failure import Failure

from uring.client.transport.json_text import json_or_text
from uring.errors import Unavailable
from uring.utils.runtime.twisted_hostnames import HostEndpoint

CHUNK_BYTES_MAX = 1024 * 1024
FRAME_BYTES_MAX = CHUNK_BYTES_MAX * 4 // 3 + 1024
_log = Logger(namespace="uring.ring")


class Vnodes(Protocol):
    """The storage interface that you implement for a :class:`RingMember`.

    A vnode is one numbered share of your data.  All methods are coroutines.  If a method raises an
    exception, the transfer is retried later.

    The ``began`` argument identifies a transfer, and is higher for later transfers.  A new transfer
    of a vnode must replace any data from earlier transfers.
    """

    async def opened(self, vnode: int) -> None:
        """Prepare to serve ``vnode``, which this member now owns.

        Called at startup for each vnode the member owns, and whenever it receives one.
        """

    async def frozen(self, vnode: int) -> None:
        """Finish all pending requests for ``vnode`` before it is sent to another member."""

    async def chunk(self, vnode: int, number: int) -> bytes | None:
        """Return chunk ``number`` of a frozen vnode's data, or None if there are no more chunks.

        A chunk can have at most 1 MiB.  The same arguments must always produce the same chunk, so
        that a transfer can be resumed.
        """

    async def closed(self, vnode: int) -> None:
        """Delete the local data of ``vnode``, which its new owner has received in full.

        This method is not called if the vnode moved without its data, or if the receiver has
        already passed it on.  Old data may be left behind in those cases.
        """

    async def begin(self, vnode: int, source: str, began: int) -> int:
        """Start or resume receiving ``vnode`` from the member ``source``.

        Return the number of the first chunk that you do not have yet, which is 0 for a new
        transfer.
        """

    async def store(self, vnode: int, began: int, number: int, data: bytes) -> None:
        """Store one received chunk.  It must be durable by the time :meth:`complete` returns."""

    async def complete(self, vnode: int, began: int) -> None:
        """Make the received data durable.  Called after the last chunk of ``vnode`` has arrived."""


class Transfer(NamedTuple):
    """The sender's description of a transfer."""

    vnode: int
    began: int
    source: str
    target: str
    cluster: str = ""


class _Refused(Exception):
    pass


class Receiver(Int32StringReceiver):
    """Stores the transfers of one connection.

    ``refusal`` returns the reason to refuse a transfer, or None.  It is asked for each message,
    because one can arrive after another transfer has made this member the vnode's owner.
    """

    MAX_LENGTH = FRAME_BYTES_MAX

    def __init__(
        self, vnodes: Vnodes, refusal: Callable[[Transfer], Awaitable[str | None]]
    ) -> None:
        self._vnodes = vnodes
        self._refusal = refusal
        self._lock = DeferredLock()
        self._transfers: dict[int, Transfer] = {}

    def stringReceived(self, string: bytes) -> None:
        self._lock.run(lambda: Deferred.fromCoroutine(self._handle(string)))

    async def _handle(self, data: bytes) -> None:
        try:
            ack = await self._store(json_or_text(data))
        except _Refused as reason:
            ack = {"ack": "", "error": str(reason)}
        except Exception as problem:
            _log.failure("a part of a vnode could not be stored")
            ack = {"ack": "", "error": f"{type(problem).__name__}: {problem}"}
        self.sendString(msgspec.json.encode(ack))

    async def _store(self, message: object) -> dict[str, Any]:
        transfers = self._transfers
        match message:
            case {
                "HandoffStart": {
                    "src": str(source),
                    "dst": str(target),
                    "vnode": int(vnode),
                    "began": int(began),
                    **rest,
                }
            }:
                cluster = str(rest.get("cluster") or "")
                transfer = Transfer(vnode, began, source, target, cluster)
                await self._check(transfer)
                missing = await self._vnodes.begin(vnode, source, began)
                transfers[vnode] = transfer
                return {"ack": "HandoffStart", "next": missing}
            case {
                "HandoffData": {"vnode": int(vnode), "chunk": int(number), "data": str(data)}
            } if vnode in transfers:
                content = b64decode(data, validate=True)
                await self._check(transfers[vnode])
                await self._vnodes.store(vnode, transfers[vnode].began, number, content)
                return {"ack": "HandoffData", "chunk": number}
            case {"HandoffFinish": {"vnode": int(vnode)}} if vnode in transfers:
                await self._check(transfers[vnode])
                await self._vnodes.complete(vnode, transfers.pop(vnode).began)
                return {"ack": "HandoffFinish"}
        raise _Refused("not a valid message, or HandoffStart is missing")

    async def _check(self, transfer: Transfer) -> None:
        if reason := await self._refusal(transfer):
            raise _Refused(reason)


class Sender(Int32StringReceiver):
    MAX_LENGTH = FRAME_BYTES_MAX

    def __init__(self) -> None:
        self.acks: DeferredQueue[bytes] = DeferredQueue()

    def stringReceived(self, string: bytes) -> None:
        self.acks.put(string)

    def connectionLost(self, reason: Failure = connectionDone) -> None:
        self.acks.put(b'{"error":"the connection is lost"}')


def factory(protocol: Callable[[], Int32StringReceiver]) -> Factory:
    found: Any = Factory()
    found.protocol = protocol
    found.noisy = False
    return found


async def send_vnode(
    reactor: Any, address: str, timeout: float, vnodes: Vnodes, transfer: Transfer
) -> None:
    """Send the data of a vnode, which must not change meanwhile, to the member at ``address``.

    Returns once that member has stored all the data durably, and raises Unavailable on failure.
    Calling again with the same ``began`` sends only the missing chunks.
    """
    vnode, began, source, target, cluster = transfer
    host, _, port = address.rpartition(":")
    endpoint = HostEndpoint(reactor, host.strip("[]"), int(port), timeout=timeout)
    sender: Any = None

    async def send(name: str, **fields: Any) -> dict[str, Any]:
        frame = msgspec.json.encode({name: fields})
        if len(frame) > FRAME_BYTES_MAX:  # the receiver would disconnect without a reason
            raise ValueError(f"a chunk is too large; the limit is {CHUNK_BYTES_MAX} bytes")
        sender.sendString(frame)
        ack: dict[str, Any] = msgspec.json.decode(
            await sender.acks.get().addTimeout(timeout, reactor)
        )
        if "error" in ack:
            raise Unavailable(ack["error"])
        return ack

    try:
        sender = await endpoint.connect(factory(Sender))
        started = await send(
            "HandoffStart", src=source, dst=target, cluster=cluster, vnode=vnode, began=began
        )
        number = started["next"]
        while (data := await vnodes.chunk(vnode, number)) is not None:
            await send("HandoffData", vnode=vnode, chunk=number, data=b64encode(data).decode())
            number += 1
        await send("HandoffFinish", vnode=vnode)
    except Exception as error:
        raise Unavailable(f"vnode {vnode} cannot be sent to {address}: {error}") from error
    finally:
        if sender is not None:
            sender.transport.abortConnection()
