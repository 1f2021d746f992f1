"""Handles one WebSocket client's messages.  It does no I/O: replies go to callbacks."""

import re
from collections.abc import Awaitable, Callable, Sequence
from functools import partial
from itertools import starmap
from typing import Any

from attrs import define, field
from msgspec import Raw
from twisted.internet.defer import Deferred
from twisted.logger import Logger
from twisted.python.failure import Failure

from uring.core.engine.callbacks import Done
from uring.core.engine.interface import Engine
from uring.errors import BadRequest, UringError
from uring.request_handlers import kv
from uring.request_handlers.arguments import ChangingTask, Consistency, Read, Task, Write
from uring.request_handlers.auth.authorization import Guard
from uring.request_handlers.client_limits import Limits
from uring.request_handlers.encoding import replies
from uring.request_handlers.encoding.decode import decode_list
from uring.request_handlers.encoding.values import dumps
from uring.request_handlers.idempotent_tasks import run_once
from uring.request_handlers.websocket import fast_commands
from uring.request_handlers.websocket import messages as websocket_messages
from uring.request_handlers.websocket.command_order import RINGS, CommandOrder
from uring.request_handlers.websocket.locks import Contender
from uring.request_handlers.websocket.messages import Commands, Lock, Unlock
from uring.request_handlers.websocket.read_backpressure import PacedReads
from uring.request_handlers.websocket.subscriptions import Send, Subscriptions
from uring.request_handlers.websocket.unlocking import unlock
from uring.request_handlers.websocket.work.commands import WorkCommands
from uring.request_handlers.websocket.work.messages import Failed, Join, Leave, Stopped

type SendAll = Callable[[Sequence[bytes]], None]
type Slot = tuple[replies.BatchReply, int]
"""Where a batched command's reply goes: the batch's collector, and the position in the batch."""

READS_MAX = 16
"""The maximum number of reads per engine call.  This bounds the memory that their results use."""
WRITES_MAX = 64
"""The maximum number of writes per engine call.

The limit bounds memory use, because each write's result contains the key's previous value.  A
transaction is always submitted on its own.
"""

_KV = websocket_messages.PROTOCOLS["KV"]
_MRING = {*websocket_messages.PROTOCOLS["MRing"].values()} - {*websocket_messages.CONTROL.values()}
_BLANK = re.compile(rb"(?:\s|\xc2\xa0)*+")
"""A blank line of a pasted session, which websocat sends as a message.  Text that was copied from a
web page can contain no-break spaces."""
_log = Logger(namespace="uring.websocket")


def _no_tokens(text: str) -> Guard:
    raise BadRequest("Auth is not possible here")


@define(eq=False)
class Session:
    """Decodes commands, passes them to the engine, and sends their replies."""

    engine: Engine
    limits: Limits
    version: str
    send: Send
    set_busy: Callable[[bool], None]
    """A callback for flow control.  It is called with True when the number of commands in flight
    reaches the limit, and with False when that number has fallen to half the limit.  A backlog of
    large writes that wait for their turn also counts as busy."""
    send_all: SendAll | None = field(default=None, kw_only=True)
    """Sends several replies together."""
    send_now: SendAll | None = field(default=None, kw_only=True)
    """Sends replies immediately, without buffering.  Used when no other command is in flight."""
    send_large: Callable[[Sequence[replies.LargeReply]], None] | None = field(
        default=None, kw_only=True
    )
    """Sends large replies in chunks, over several reactor iterations."""
    has_large: Callable[[], bool] = field(default=lambda: False, kw_only=True)
    """Returns whether any large replies are still waiting to be sent."""
    full: Callable[[], bool] = field(default=lambda: False, kw_only=True)
    """Returns whether the send buffer is full because the client is slow; see :meth:`resume`."""
    hang_up: Callable[[str], None] = field(default=lambda reason: None, kw_only=True)
    """Closes the connection with the given reason."""
    authenticate: Callable[[str], Guard] = field(default=_no_tokens, kw_only=True)
    """Returns a Guard, an engine restricted to the given token's permissions.  Raises a UringError
    if the token is not accepted."""
    is_multiplexed: bool = field(default=False, kw_only=True)
    """Whether the client negotiated uring's WebSocket subprotocol.  If so, the client can send KV
    commands without first selecting a protocol, and reads are subject to backpressure instead of
    being ordered with writes."""
    order: CommandOrder = field(kw_only=True)
    encode: replies.Encode = field(default=dumps, kw_only=True)
    """Serializes the outgoing messages for keys, leases, locks and watches."""
    clock: Any = field(default=None, kw_only=True)
    """Schedules the delayed calls of the protocol Work, which is refused without it."""
    subscriptions: Subscriptions = field(init=False)
    in_flight: int = field(default=0, init=False)
    """The number of commands that have not been answered yet."""
    _commands: Commands = field(default=websocket_messages.CONTROL, init=False)
    """The commands of the selected protocol."""
    _queued: list[tuple[Write | Read, Any, Any]] = field(factory=list, init=False)
    """Consecutive commands of the same type that are waiting to be submitted together.

    Each item is (arguments, engine request, slot).  The slot is the command's place in a batch
    reply, or None if the command is not part of a batch.
    """
    _reads: PacedReads = field(init=False)
    _work: WorkCommands = field(init=False)
    _backlog_bytes: int = field(default=0, init=False)
    """How much the client has sent since the last time that no write was waiting for its turn."""
    _after_auth: list[bytes] | None = field(default=None, init=False)
    """The messages behind an Auth that is waiting for the newest tokens, or None if none is."""
    _is_busy: bool = field(default=False, init=False)
    _closed: bool = field(default=False, init=False)

    @order.default
    def _default_order(self) -> CommandOrder:
        return CommandOrder(orders_reads=not self.is_multiplexed)

    def __attrs_post_init__(self) -> None:
        self.subscriptions = Subscriptions(
            self.engine, self.limits, self.send, self.full, self.hang_up, self.encode
        )
        self._reads = PacedReads(lambda: self.full() or self.has_large())
        self._work = WorkCommands(self.subscriptions, self.order, self.clock)
        if self.is_multiplexed:
            self._commands = _KV

    def received(self, *texts: bytes) -> None:
        self.engine.measures.messages += len(texts)
        if self.order.has_waiting_writes:
            self._backlog_bytes += sum(map(len, texts))
        else:
            self._backlog_bytes = 0
        is_ready = not self._closed and self._after_auth is None
        if not (is_ready and self._commands is _KV and self._run_fast(texts)):
            self._run_all(texts)

    def _run_all(self, texts: Sequence[bytes]) -> None:
        for text in texts:
            if self._closed:
                break
            if self._after_auth is not None:
                self._after_auth.append(text)
            elif text.lstrip().startswith(b"["):
                self._run_list(text)
            elif not _BLANK.fullmatch(text):
                self._run(text, self._commands)
        self._submit()

    def received_binary(self) -> None:
        error = BadRequest("send JSON in text messages, not in binary messages")
        self.send(replies.refusal(None, error))

    def resume(self) -> None:
        """Send what was held back while the client's send buffer was full."""
        self.subscriptions.resume()
        self._reads.resume()

    def close(self) -> None:
        """Close the subscriptions.  Commands that were already received are still executed."""
        self._closed = True
        self.subscriptions.close()
        self._reads.close()

    # -- commands --------------------------------------------------------------------------------

    def run_list(self, texts: Sequence[Raw], commands: Commands, batch: replies.BatchReply) -> None:
        """Run a batch's commands independently, and collect the replies in ``batch``."""
        self._submit()
        for position, text in enumerate(texts):
            self._run(text, commands, (batch, position))
        self._submit()

    def _run_list(self, text: bytes) -> None:
        try:
            texts = decode_list(text, self.limits.batch_commands)
        except UringError as error:
            self.send(replies.refusal(None, error))
        else:
            batch = replies.BatchReply(len(texts), self.limits.batch_answer_bytes, self.send)
            self.run_list(texts, self._commands, batch)

    def _run(self, text: bytes | Raw, commands: Commands, slot: Slot | None = None) -> None:
        """Decode and run one command.  ``slot`` is given if the command is part of a batch."""
        try:
            self._carry_out(websocket_messages.decode_message(text, commands), slot)
        except Exception as problem:
            self._refuse(websocket_messages.find_rid(text), problem, slot)

    def _carry_out(self, arguments: Any, slot: Slot | None = None) -> None:
        if isinstance(arguments, (Write, Read)):
            self._queue(arguments, slot)
            return
        rid: Any = getattr(arguments, "rid", None)
        reply = self._send_one if slot is None else partial(slot[0].put, slot[1])
        self._submit()  # Submit the queued commands first, to preserve the order.
        if isinstance(arguments, websocket_messages.As):
            self._run(arguments.cmd, websocket_messages.check_as(arguments), slot)
        elif isinstance(arguments, Unlock):
            unlocking = unlock(self.engine, self.order, arguments)
            Deferred.fromCoroutine(self._reply_with(rid, unlocking, reply))
        elif isinstance(arguments, Stopped | Leave | Failed):
            Deferred.fromCoroutine(self._reply_with(rid, self._work.run(arguments), reply))
        elif isinstance(arguments, Task):
            self._run_task(arguments, reply)
        elif isinstance(arguments, websocket_messages.Version):
            (self.send if slot is None else reply)(replies.reply(rid, 200, self.version))
        elif slot is not None:
            raise BadRequest("this command cannot be in a list; send it alone")
        else:
            self._control(arguments, rid)

    def _refuse(self, rid: int | None, problem: Exception, slot: Slot | None = None) -> None:
        error = _as_error(problem)
        self._submit()
        reply = self.send if slot is None else partial(slot[0].put, slot[1])
        reply(replies.refusal(rid, error, self.encode))

    def _control(self, arguments: Any, rid: int) -> None:
        """Run a command that changes the state of the connection."""
        if isinstance(arguments, Lock):
            self._lock(arguments)
        elif isinstance(arguments, Join):
            membership = self._work.join(arguments, partial(self._finished, 1))
            self._started(1)
            membership.start()
        elif isinstance(arguments, websocket_messages.Watch):
            self.subscriptions.watch(arguments)
        elif isinstance(arguments, websocket_messages.Cancel):
            self.subscriptions.cancel(rid)
        elif isinstance(arguments, websocket_messages.Subscribe):
            self.subscriptions.subscribe(arguments)
        elif isinstance(arguments, websocket_messages.Unsubscribe):
            self.subscriptions.unsubscribe(arguments)
        elif isinstance(arguments, websocket_messages.Select):
            self._commands = websocket_messages.PROTOCOLS[arguments.protocol]
            selected = {"rid": rid, "protocol": arguments.protocol}
            self.send(dumps({"Selected": selected}))
        else:
            Deferred.fromCoroutine(self._auth(arguments.token, rid))

    async def _auth(self, text: str, rid: int) -> None:
        postponed: list[bytes] = []
        self._after_auth = postponed
        self._started(self.limits.in_flight)  # pauses the client, which bounds that list
        try:
            if self.engine.access.find(text) is None:  # another node may have just created it
                await self.engine.catch_up()
            guard = self.authenticate(text)
            self.engine = self.subscriptions.engine = guard
            token = None if guard.token is None else replies.token_to_json(guard.token)
            self.send(replies.reply(rid, 200, token))
        except Exception as problem:
            self._refuse(rid, problem)
        self._after_auth = None
        self._run_all(postponed)
        self._finished(self.limits.in_flight)

    def _lock(self, arguments: Lock) -> None:
        rid = arguments.rid
        send_now = self.send_now or self._send_all
        self.subscriptions.check_room(rid)
        contender = Contender(
            self.engine,
            self.order,
            arguments,
            self.encode,
            self.send,
            lambda message: self.send(message) if self.in_flight > 1 else send_now((message,)),
            partial(self._finished, 1),
            partial(self.subscriptions.cancel, rid),
        )
        self.subscriptions.add(rid, contender)
        self._started(1)
        contender.start()

    async def _reply_with(self, rid: int, running: Awaitable[Any], reply: Send) -> None:
        self._started(1)
        try:
            answer = replies.reply(rid, 200, await running, self.encode)
        except Exception as problem:
            answer = replies.refusal(rid, _as_error(problem), self.encode)
        self._finished(1)
        reply(answer)

    def _run_task(self, task: Any, reply: Send) -> None:
        def done(result: Any) -> None:
            self._finished(1)
            if not isinstance(result, Failure):
                reply(replies.outcome_reply(task, result, self.encode))
            elif result.check(UringError):
                reply(replies.refusal(task.rid, result.value, self.encode))  # type: ignore[arg-type]
            else:
                _log.failure("unexpected error in a WebSocket command", failure=result)
                reply(replies.refusal(task.rid, replies.INTERNAL, self.encode))

        subject = RINGS if type(task) in _MRING else None
        if isinstance(task, ChangingTask):
            fields: Any = task
            once = partial(run_once, self.engine, task, fields.idempotency_key, fields.stamp)
            running = self.order.run(once, subject, False)
        else:
            running = self.order.run(partial(task.run, self.engine), subject, True)
        self._started(1)
        Deferred.fromCoroutine(running).addBoth(done)

    # -- requests to the engine ------------------------------------------------------------------

    def _run_fast(self, texts: Sequence[bytes]) -> bool:
        """Run ``texts`` on the fast path if they are all plain puts or all plain gets.

        Return False, without running anything, if they are not.
        """
        found = fast_commands.decode(texts)
        if found is None:
            return False
        is_read, arguments, requests = found
        if is_read and self.order.must_wait(requests):
            return False
        step = READS_MAX if is_read else WRITES_MAX
        for start in range(0, len(requests), step):
            done = partial(self._reply_fast, arguments[start : start + step])
            self._ask(requests[start : start + step], done, is_read)
        return True

    def _reply_fast(self, arguments: Sequence[Any], results: Sequence[Any]) -> None:
        self._finished(len(arguments))
        answers = fast_commands.encode(arguments, results)
        if answers is None:
            self._reply(list(zip(map(fast_commands.in_full, arguments), results, strict=True)))
        else:
            self._send_soon(answers)

    def _reply(self, results: Sequence[tuple[Any, Any]]) -> None:
        """Send a reply for each (arguments, result) pair."""
        if self.send_large and sum(starmap(replies.result_size, results)) > self.limits.turn_bytes:
            self.send_large(list(starmap(replies.large_reply, results)))
        else:
            self._send_soon([replies.result_reply(*each, self.encode) for each in results])

    def _send_soon(self, answers: Sequence[bytes]) -> None:
        (self.send_now if self.send_now and not self.in_flight else self._send_all)(answers)

    def _send_one(self, answer: bytes) -> None:
        self._send_soon((answer,))

    def _send_all(self, answers: Sequence[bytes]) -> None:
        if self.send_all is not None:
            self.send_all(answers)
        else:
            for answer in answers:
                self.send(answer)

    def _queue(self, arguments: Any, slot: Slot | None) -> None:
        """Queue a request, so that :meth:`_submit` can group it with others of the same type."""
        is_read = isinstance(arguments, Read)
        request = arguments.request() if is_read else arguments.request_for(self.engine)
        is_stale = is_read and arguments.is_stale()
        if self._queued and type(arguments) is not type(self._queued[0][0]):
            self._submit()
        # A read that waits for a write must not hold up the reads of other keys.
        is_alone = is_stale or (is_read and self.order.must_wait((request,)))
        if is_alone:
            self._submit()
        self._queued.append((arguments, request, slot))
        is_full = len(self._queued) == (READS_MAX if is_read else WRITES_MAX)
        if is_alone or is_full or isinstance(arguments, kv.Txn):
            self._submit(is_stale)

    def _submit(self, is_stale: bool = False) -> None:
        """Pass the queued requests to the engine.  A stale read is always submitted alone."""
        if not self._queued:
            return
        queued, self._queued = self._queued, []
        is_read = isinstance(queued[0][0], Read)

        def done(results: Sequence[Any]) -> None:
            self._finished(len(queued))
            pairs = list(zip(queued, results, strict=True))
            if queued[0][2] is None:
                self._reply([(arguments, result) for (arguments, _, _), result in pairs])
                return
            for (arguments, _, (batch, position)), result in pairs:
                batch.put_result(position, arguments, result)

        self._ask([request for _, request, _ in queued], done, is_read, is_stale)

    def _ask(self, requests: list[Any], done: Done, is_read: bool, is_stale: bool = False) -> None:
        self._started(len(requests))
        if not is_read:
            self.order.submit(self.engine, requests, done)
        elif self.is_multiplexed:
            self._reads.ask(partial(_query, self.engine, requests, is_stale), done)
        else:
            self.order.query(requests, partial(_query, self.engine, requests, is_stale), done)

    def _has_backlog(self) -> bool:
        """Return whether waiting writes use too much memory.  The engine cannot count them yet."""
        return self._backlog_bytes > self.limits.backlog_bytes and self.order.has_waiting_writes

    def _started(self, count: int) -> None:
        self.in_flight += count
        if not self._is_busy and (self.in_flight >= self.limits.in_flight or self._has_backlog()):
            self._is_busy = True
            self.set_busy(True)

    def _finished(self, count: int) -> None:
        self.in_flight -= count
        if not self._is_busy or self._closed:
            return
        if self.in_flight <= self.limits.in_flight // 2 and not self._has_backlog():
            self._is_busy = False
            self.set_busy(False)


def _as_error(problem: Exception) -> UringError:
    """Return what to reply for the exception that is being handled."""
    if isinstance(problem, UringError):
        return problem
    _log.failure("unexpected error while handling a WebSocket message")
    return replies.INTERNAL


def _query(engine: Engine, requests: list[Any], is_stale: bool, done: Done) -> None:
    try:
        engine.query(requests, done, is_stale)
    except Exception:
        _log.failure("unexpected error while passing a request to the engine")
        done([replies.INTERNAL] * len(requests))


# -- batches for POST /kv --------------------------------------------------------------------------

_COMMANDS = {shape.__name__: shape for shape in kv.COMMANDS}


class _StaleGet(kv.Get, frozen=True):
    consistency: Consistency = "stale"


def run_commands(engine: Engine, limits: Limits, is_stale: bool, text: bytes) -> Deferred[bytes]:
    """Run a JSON array of commands without request IDs, and return a JSON array of replies."""
    texts = decode_list(text, limits.batch_commands)
    answers: Deferred[bytes] = Deferred()
    batch = replies.BatchReply(
        len(texts), limits.batch_answer_bytes, answers.callback, with_rids=False
    )
    session = Session(
        engine,
        limits,
        "",
        send=lambda reply: None,
        set_busy=lambda is_busy: None,
        order=CommandOrder(orders_reads=False),
    )
    session.run_list(texts, {**_COMMANDS, "Get": _StaleGet} if is_stale else _COMMANDS, batch)
    return answers
