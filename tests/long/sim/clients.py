"""Clients that write, read, retry, hang up and come back; all they were told is kept."""

import json
from collections.abc import Callable
from typing import TYPE_CHECKING, Any, NoReturn

from attrs import define, field

from tests.long.sim.linearizable import Operation
from tests.support.commands import cas, delete, get, put, single, value
from uring.core.keyspace.commands import (
    Command,
    Compare,
    DeleteRange,
    Once,
    Put,
    Refused,
    Stamped,
    Txn,
    TxnResult,
)
from uring.core.keyspace.idempotency import STAMP_EXPIRED
from uring.errors import OutcomeUnknown, Unavailable, UringError
from uring.request_handlers.client_limits import Limits
from uring.request_handlers.websocket.session import Session

if TYPE_CHECKING:
    from tests.long.sim.process import Life
    from tests.long.sim.world import World

KEYS = ("a", "b", "c")
PATIENCE = (3.0, 3.0, 3.0, 0.2)
"""Seconds after which a client hangs up; the node's own timeout is shorter than the longest."""
ATTEMPTS = 5
"""How often a client asks for the same thing if it is not answered."""


@define(eq=False)
class Asked:
    """One call under way."""

    operation: Operation
    life: Life
    attempt: int
    at: float
    committed: int = 0
    """The highest index that was committed anywhere when the node was asked."""
    settled: bool = False
    hung_up: bool = False


def command_of(operation: Operation) -> Put | DeleteRange | Txn:
    """Return the command for a writing operation."""
    if operation.kind == "put":
        return put(operation.key, operation.argument or "")
    if operation.kind == "delete":
        return delete(operation.key)
    return cas(operation.key, operation.check, operation.argument or "")


def answer_of(operation: Operation, result: Any) -> Any:
    """Return the answer of an operation, as :class:`Operation` describes it, or the error."""
    if isinstance(result, UringError | Refused):
        return result
    if operation.kind == "cas":
        return result.succeeded, None if result.succeeded else value(result.results[0])
    return value(result.results[0] if isinstance(result, TxnResult) else result)


class JsonSession:
    """The real session of a WebSocket, without the socket: JSON in, JSON out."""

    def __init__(self, node: Any, violated: Callable[[str], NoReturn]) -> None:
        self._violated = violated
        self._asked: dict[int, tuple[Operation, Callable[[Any], None]]] = {}
        self.session = Session(node, Limits(), "sim", self._reply, lambda busy: None)
        self.session.received(b'{"Select":{"rid":0,"protocol":"KV"}}')

    def ask(self, operation: Operation, done: Callable[[Any], None]) -> None:
        """Send a request; ``done`` gets the answer as the engine would have given it."""
        rid = len(self._asked) + 1
        self._asked[rid] = operation, done
        fields: dict[str, Any] = {"rid": rid, "key": operation.key}
        if operation.kind in ("put", "cas"):
            fields["store"] = operation.argument
        if operation.kind == "cas":
            fields["check"] = operation.check
        self.session.received(json.dumps({operation.kind.capitalize(): fields}).encode())

    def _reply(self, text: bytes) -> None:
        reply = json.loads(text)
        if "Selected" in reply:
            return
        if reply["rid"] not in self._asked:
            self._violated(f"a reply to nothing: {reply}")
        operation, done = self._asked[reply["rid"]]
        done(self._understood(operation, reply["code"], reply["data"], reply))

    def _understood(self, operation: Operation, code: int, data: Any, reply: Any) -> Any:
        if code == Unavailable.status:
            return Unavailable(reply["error"]["detail"])
        if code == OutcomeUnknown.status:
            return OutcomeUnknown(reply["error"]["detail"])
        expected = {"get": (200, 404), "put": (201,), "delete": (200, 404), "cas": (201, 409)}
        if code not in expected[operation.kind]:
            self._violated(f"{operation}: {reply}")
        if operation.kind == "cas":
            return code == 201, None if code == 201 else data
        return data


@define(eq=False)
class Client:
    """One after the other: it does something only when it knows how the last thing ended.

    Some clients speak JSON, as over a WebSocket.  Some write under idempotency keys: when they hear
    nothing they come back with the same request, to any node, until they are answered.
    """

    world: World
    id: int
    asked: Asked | None = field(default=None, init=False)
    random: Any = field(init=False)
    speaks_json: bool = field(init=False)
    comes_back: bool = field(init=False)
    has_stamps: bool = field(init=False)
    _stamps: dict[int, int | None] = field(factory=dict, init=False)
    """The stamp of each operation, by the step at which it was called."""
    _count: int = field(default=0, init=False)
    _finishing: bool = field(default=False, init=False)
    _finals: list[int] = field(factory=list, init=False)
    """Nodes through which it has still to write, and then to read."""
    _has_written: bool = field(default=False, init=False)
    _unanswered: Asked | None = field(default=None, init=False)
    """The request that is repeated as soon as there is a node to ask."""
    _session: tuple[Life, JsonSession] | None = field(default=None, init=False)
    _known: dict[str, Any] = field(factory=dict, init=False)
    """The values that this client believes the keys to have."""

    def __attrs_post_init__(self) -> None:
        self.random = self.world.random(f"client {self.id}")
        self.speaks_json = self.random.random() < 0.4
        self.comes_back = not self.speaks_json and self.random.random() < 0.5
        # Without stamps, it depends on the cluster to remember its idempotency keys.
        self.has_stamps = bool(self.world.remembered_calls) or self.random.random() < 0.5

    def begin(self) -> None:
        self._again(self.random.random() * 0.3)

    def finish(self) -> None:
        """From now on only write and read through every node that is a member."""
        self._finishing = True
        self._unanswered = None
        self._finals = sorted(self.world.replicas.members())
        if self.asked is None:
            self._again(0.0)

    @property
    def finished(self) -> bool:
        """True when the last calls were all answered as they should be."""
        return self._finishing and not self._finals and self.asked is None

    def _again(self, seconds: float) -> None:
        self.world.schedule(seconds, "", self._act)

    def _act(self) -> None:
        members = self.world.replicas.members()
        self._finals = [node for node in self._finals if node in members]
        if self.asked is not None or (self._finishing and not self._finals):
            return
        node = self._finals[0] if self._finishing else self.random.choice(self.world.nodes())
        life = self.world.hosts[node].life
        if life is None:
            self._again(0.1)
            return
        before, self._unanswered = self._unanswered, None
        if before is None:
            operation = self._operation()
            self.world.history.append(operation)
            asked = Asked(operation, life, 1, self.world.now)
        else:
            asked = Asked(before.operation, life, before.attempt + 1, self.world.now)
            self.world.faults.counts["requests repeated"] += 1
        self.asked = asked
        life.later(self.random.random() * 0.005, "", lambda: self._call(asked))
        patience = PATIENCE[0] if self._finishing else self.random.choice(PATIENCE)
        self.world.schedule(patience, "", lambda: self._hang_up(asked, patience))

    def _operation(self) -> Operation:
        key = self.random.choice(KEYS)
        kinds: tuple[Any, ...] = ("put", "put", "get", "get", "get", "cas", "cas", "delete")
        kind = self.random.choice(kinds)
        if self._finishing:
            kind = "get" if self._has_written else "put"
        self._count += 1
        value = f"{self.id}.{self._count}" if kind in ("put", "cas") else None
        check = self._known.get(key) if kind == "cas" else None
        return Operation(self.id, key, kind, self.world.steps, value, check)

    def _call(self, asked: Asked) -> None:
        operation, node = asked.operation, asked.life.node
        asked.committed = self.world.properties.highest
        if self.world.options.trace:
            self.world.note(asked.life, f"is asked: {operation}")

        def done(answer: Any) -> None:
            self._answered(asked, answer)

        if self.speaks_json and asked.hung_up:
            # A paused node reads the request from a connection that the client has since closed.
            # On the client's next connection, it would delay the commands behind it.
            closed = JsonSession(node.engine, self.world.properties.violated)
            closed.ask(operation, done)
            closed.session.close()
        elif self.speaks_json:
            self._talk(asked.life).ask(operation, done)
        elif operation.kind == "get":
            node.engine.query(
                [get(operation.key)], single(lambda result: done(answer_of(operation, result)))
            )
        else:
            try:
                command = self._command(operation, node)
            except Unavailable as error:  # the node has no stamp now
                done(error)
                return
            node.engine.submit([command], single(lambda result: done(answer_of(operation, result))))

    def _talk(self, life: Life) -> JsonSession:
        """Return the session with a process, a new one if there is none."""
        if self._session is None or self._session[0] is not life:
            self._leave()
            self._session = life, JsonSession(life.node.engine, self.world.properties.violated)
        return self._session[1]

    def _leave(self) -> None:
        if self._session is not None:
            self._session[1].session.close()
            self._session = None

    def _command(self, operation: Operation, node: Any) -> Command:
        command: Put | DeleteRange | Txn = command_of(operation)
        if self.comes_back:
            if type(command) is Put and operation.called % 2:
                # It must not be carried out again either after a comparison that has failed.
                command = Txn((Compare(command.key, "create", "<", 0),), (), (command,))
            # The name of an operation is when it was called: a client does one at a time.
            key = f"{self.id} {operation.called}"
            stamp = self.has_stamps and self._stamp(operation, node.engine)
            return Stamped(key, command, stamp) if stamp else Once(key, command)
        return command

    def _stamp(self, operation: Operation, engine: Any) -> int | None:
        """Raises Unavailable.  As in the API, only a current node may say that there are none."""
        stamp = engine.stamp()
        if stamp is None and not engine.is_current():
            raise Unavailable("the node may not know the cluster version")
        return self._stamps.setdefault(operation.called, stamp)

    def _answered(self, asked: Asked, answer: Any) -> None:
        operation = asked.operation
        if asked.settled:
            self.world.properties.violated(f"{operation} was answered twice")
        asked.settled = True
        if operation.kind == "get":
            self.world.properties.read(asked.life, asked.committed, answer)
        if asked.hung_up:
            return
        if answer == STAMP_EXPIRED:
            answer = Unavailable(str(answer))  # this copy has had no effect
        if isinstance(answer, UringError):
            if answer.definite and asked.attempt == 1:
                self._withdraw(operation)
                self._next(asked, f"{type(answer).__name__}: {answer}", 0.05)
            else:
                self._not_known(asked, f"{type(answer).__name__}: {answer}", 0.05)
            return
        if isinstance(answer, Refused):
            self.world.properties.violated(f"{operation} was refused: {answer}")
        operation.known, operation.returned = True, self.world.steps
        operation.answer = answer
        if operation.kind == "cas":
            self._known[operation.key] = operation.argument if answer[0] else answer[1]
        else:
            self._known[operation.key] = answer if operation.kind == "get" else operation.argument
        if self._finishing and self._finals and asked.life.id == self._finals[0]:
            self._has_written = operation.kind == "put"
            if operation.kind == "get":
                self._finals.pop(0)
        self._next(asked, "", 0.0)

    def _withdraw(self, operation: Operation) -> None:
        """It was said for certain that nothing happened: no order may need it."""
        if operation.argument is not None:
            self.world.replicas.refused(operation.argument)
        self.world.history.remove(operation)

    def _next(self, asked: Asked, problem: str, pause: float) -> None:
        if self.world.options.trace:
            self.world.note(asked.life, f"answers: {problem or asked.operation}")
        self.asked = None
        self._again(pause + self.random.expovariate(1 / 0.08))

    def _not_known(self, asked: Asked, problem: str, pause: float) -> None:
        """Come back with the same request, or live with not knowing."""
        repeats = self.comes_back and asked.operation.kind != "get" and asked.attempt < ATTEMPTS
        if repeats and not self._finishing:
            self._unanswered = asked
        self._next(asked, problem, pause)

    def _hang_up(self, asked: Asked, patience: float) -> None:
        """It waited for too long, or has other plans: what becomes of it is not known."""
        if self.asked is asked:
            life = asked.life
            if patience == PATIENCE[0] and life.alive and life.paused_until < asked.at:
                self.world.properties.violated(
                    f"node {life.id} has not answered {asked.operation} in {patience} s, not even"
                    " that it does not know"
                )
            asked.hung_up = True
            self._leave()
            self._not_known(asked, "the client has hung up", 0.0)

    def lost(self, life: Life) -> None:
        """The connection is gone with the process."""
        if self.asked is not None and self.asked.life is life:
            self._not_known(self.asked, "the connection is lost", 0.05)
