"""An operator who makes and removes tokens, and clients who use them, through any node."""

from collections.abc import Coroutine
from typing import TYPE_CHECKING, Any

import msgspec
from attrs import define, field
from msgspec.structs import replace

from tests.long.sim.actors import Repeater, spawn
from tests.support.commands import get, put, single
from uring.core.auth import tokens
from uring.core.auth.tokens import Token
from uring.core.engine.interface import Engine
from uring.core.engine.requests import read, update
from uring.core.keyspace.commands import Put, PutResult
from uring.core.keyspace.entry_encoding import Proposal, encode
from uring.core.keyspace.keys import AUTH
from uring.errors import UringError
from uring.raft_node.peers.messages import Forward
from uring.request_handlers.auth.authorization import Guard

if TYPE_CHECKING:
    from tests.long.sim.process import Life
    from tests.long.sim.world import World

ROLES = ("admin", "admin", "write", "read")
KEY = "guarded"
STALE_SECONDS = 0.53
"""A node may know the tokens of so long ago: an election timeout by the slowest clock."""
SECRET = "secret"
ADMIN = Token("a" * 16, tokens.digest(SECRET), "admin")
PREFIXED = Token("b" * 16, tokens.digest(SECRET), "write", ("lock/", "fenced"))
"""Some clusters begin with these two tokens, which programs use, and which nobody removes."""


def text_of(token: Token) -> str:
    """Return what a client sends for one of these tokens."""
    return f"{token.id}.{SECRET}"


def first_tokens(version: int) -> bytes:
    """Return the data of the entry that stores them."""
    store = Put(AUTH, msgspec.msgpack.encode((ADMIN, PREFIXED)))
    return encode(Proposal(99, 1, 1, 1, [store], 0, version))


@define(eq=False)
class Registrar(Repeater):
    """Asks in the name of a token that it knows of, sometimes of one that is gone, or of none.

    As long as there are others (the first is never removed), nobody may do anything with a token
    whose removal was answered before, through whatever node: neither change tokens, nor write, nor
    read.  Stale reads may be answered for a moment.  There must always be an admin among tokens,
    and the tokens that a node checks must be those that it has applied.  That all replicas have the
    same tokens is seen by whoever compares their states.
    """

    RATE = 8.0
    world: World
    random: Any = field(init=False)
    _count: int = field(default=0, init=False)
    _tokens: dict[str, Token] = field(factory=dict, init=False)
    """All that were ever made, as far as that was answered."""
    _root: str = field(default="", init=False)
    """An admin's that is never removed."""
    _learned_at: float = field(default=0.0, init=False)
    """When that one was known to exist; anonymous clients may do nothing since then."""
    _gone: dict[str, float] = field(factory=dict, init=False)
    """Those whose removal was answered, and when."""
    _forbidden: dict[str, str] = field(factory=dict, init=False)
    """Values that must never be stored, and why."""
    _looked: int = field(default=1, init=False)
    """The last revision that was compared with them."""

    def __attrs_post_init__(self) -> None:
        self.random = self.world.random("tokens")

    def _act(self) -> None:
        self._look_at_events()
        if self._over:
            return
        self._later()
        life = self.world.hosts[self.random.choice(self.world.nodes())].life
        if life is None or life.node is None:
            return
        if not self._root:
            life.later(0.001, "", lambda: self._run(self._learn(life.node.engine)))
        ask = self.random.choice((self._change, self._change, self._write, self._read, self._forge))
        life.later(0.001, "", lambda: ask(life))

    def _run(self, request: Coroutine[Any, Any, None]) -> None:
        """Run a request, which may fail."""
        spawn(self.world, request, UringError)

    async def _learn(self, engine: Engine) -> None:
        """Find the first token: the answer to the request that has added it may be lost."""
        (found,) = await read(engine, tokens.QUERY)
        present = tokens.load(found)
        if present and not self._root:
            self._tokens |= {token.id: token for token in present if token != PREFIXED}
            self._root = next(token.id for token in present if token.role == "admin")
            self._learned_at = self.world.now

    def _guard(self, life: Life) -> tuple[Guard, str]:
        """Return the node as somebody may use it, and why that is nobody; empty if it is."""
        if not self._root or self.random.random() < 0.2:
            return Guard(life.node.engine), "there are tokens" if self._root else ""
        name = self.random.choice(sorted(self._tokens))
        why = f"{name} was removed before" if name in self._gone else ""
        return Guard(life.node.engine, self._tokens[name]), why

    # -- changing tokens -------------------------------------------------------------------------

    def _change(self, life: Life) -> None:
        removable = sorted(self._tokens.keys() - self._gone.keys() - {self._root})
        self._count += 1
        token = Token(f"{self._count:016x}", self.random.randbytes(32), self.random.choice(ROLES))
        if self.random.random() < 0.05:
            token = replace(token, role="admin")
            self._run(self._add(life.node.engine, tokens.recover, token, ""))
        elif removable and self.random.random() < 0.45:
            self._run(self._remove(*self._guard(life), self.random.choice(removable)))
        else:
            guard, why = self._guard(life)
            self._run(self._add(guard, tokens.add, token, why))

    async def _add(self, engine: Engine, add: Any, token: Token, why: str) -> None:
        txn, _ = await update(engine, tokens.QUERY, lambda found: add(found, token))
        if why:
            self.world.properties.violated(f"{token} was added: {why}")
        if self._root:
            self.world.faults.counts["tokens made"] += 1
            self._tokens[token.id] = tokens.added(txn)

    async def _remove(self, engine: Engine, why: str, name: str) -> None:
        await update(engine, tokens.QUERY, lambda found: tokens.remove(found, name))
        if why:
            self.world.properties.violated(f"{name} was removed: {why}")
        self.world.faults.counts["tokens removed"] += 1
        self._gone[name] = self.world.now

    # -- using them ------------------------------------------------------------------------------

    def _write(self, life: Life) -> None:
        guard, why = self._guard(life)
        self._count += 1
        value = str(self._count)
        if why:
            self._forbidden[value] = why

        def done(result: Any) -> None:
            self.world.faults.counts["writes with tokens"] += isinstance(result, PutResult)

        guard.submit([put(KEY, value)], single(done))

    def _read(self, life: Life) -> None:
        guard, why = self._guard(life)
        stale = self.random.random() < 0.5
        since = self._gone.get(guard.token.id, 0.0) if guard.token else self._learned_at
        if stale and self.world.now - since < STALE_SECONDS:
            why = ""

        def done(result: Any) -> None:
            if isinstance(result, UringError):
                return
            self.world.faults.counts["reads with tokens"] += 1
            if why:
                self.world.properties.violated(f"node {life.id} answers a read: {why}")

        guard.query([get(KEY)], single(done), stale)

    def _forge(self, life: Life) -> None:
        """Forward a batch to a leader as a node that is not a member (any more) would."""
        outsiders = sorted(self.world.hosts.keys() - life.node.context.members.keys())
        if not life.node.raft.is_leader or not outsiders:
            return
        sender = self.random.choice(outsiders)
        self._count += 1
        value = str(self._count)
        self._forbidden[value] = f"node {sender} is not a member"
        revision = life.node.engine.access.revision
        batch = encode(Proposal(sender, 1, self._count, self._count, [put(KEY, value)], revision))
        # The refusal must not concern a real batch of this sender.
        forward = Forward(to=life.id, from_=sender, sequence=0, batch=batch)
        self.world.faults.counts["batches of strangers"] += 1
        life.node.peers.receive(sender, [forward])

    # -- what must hold --------------------------------------------------------------------------

    def _look_at_events(self) -> None:
        changes = self.world.replicas.changes
        while (found := changes.get(self._looked + 1)) is not None:
            self._looked += 1
            for change in found:
                if change.kv is not None and change.name == get(KEY).key:
                    why = self._forbidden.get(change.kv.value.decode())
                    if why:
                        self.world.properties.violated(f"{change} took effect: {why}")

    def look(self, life: Life) -> None:
        """Check that a node accepts the tokens that it has applied."""
        engine, state = life.node.engine, life.directory.state
        if life.node.context.installing or not life.alive:
            return
        applied = tokens.load(life.node.context.state_machine.query(state, tokens.QUERY))
        if {token.id: token for token in applied} != engine.access._tokens:
            self.world.properties.violated(
                f"node {life.id} accepts other tokens than it has applied: {engine.access._tokens}"
            )
        if applied and not any(token.role == "admin" for token in applied):
            self.world.properties.violated(
                f"there are tokens, and none has the role admin: {applied}"
            )
