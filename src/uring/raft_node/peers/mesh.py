"""The mesh of connections between this node and all other members.

Every node dials every other member and sends its messages over that outgoing connection, so two
nodes usually have two connections.  While a node has no outgoing connection to a member, it sends
over the incoming connection from that member.

A node also dials *seeds*.  These are extra addresses that it was given, for example to find a
cluster to join.
"""

from collections.abc import Callable, Mapping, Sequence
from random import Random
from typing import TYPE_CHECKING, Any

from attrs import define, field
from twisted.internet import error
from twisted.internet.defer import Deferred
from twisted.internet.interfaces import IAddress, IDelayedCall, IReactorTime, IStreamClientEndpoint
from twisted.internet.protocol import Factory
from twisted.logger import Logger
from twisted.python.failure import Failure

from uring.errors import stops_node_on_error
from uring.raft_node.peers.codec import PeerMessage
from uring.raft_node.peers.connection import PeerConnection
from uring.raft_node.peers.connection_problems import ConnectionProblems
from uring.raft_node.peers.hello import Hello, HelloRefused
from uring.raft_node.peers.limits import PeerLimits
from uring.raft_node.peers.reconnect import Dialler
from uring.raft_node.peers.shared_secret import Secret

if TYPE_CHECKING:
    from uring.raft_node.peers.tls import PeerTls

SWEEP_SECONDS = 1.0


def _ignore(*arguments: object) -> None:
    pass


class ConnectionFactory(Factory):
    """Builds outgoing connections to the address ``dialled``, or incoming ones if it is None."""

    noisy = False

    def __init__(self, mesh: Mesh, dialled: str | None = None) -> None:
        self._mesh = mesh
        self._dialled = dialled

    def buildProtocol(self, addr: IAddress | None) -> PeerConnection | None:
        if self._dialled is None and not self._mesh.may_accept(getattr(addr, "host", None)):
            return None
        return PeerConnection(self._mesh, self._dialled)


@define(eq=False)
class Mesh:
    clock: IReactorTime
    me: Callable[[], Hello]
    """Returns this node's current hello (handshake message)."""
    check: Callable[[Hello], HelloRefused | None]
    """Validates a peer's handshake message.  Returns a refusal, or None to accept the peer."""
    connect: Callable[[str], IStreamClientEndpoint]
    random: Random
    tls: PeerTls | None = None
    secret: Secret | None = None
    limits: PeerLimits = field(factory=PeerLimits)
    log: Logger = field(factory=lambda: Logger(namespace="uring.peers"))
    on_messages: Callable[[int, Sequence[PeerMessage]], None] = _ignore
    on_hello: Callable[[Hello], None] = _ignore
    on_up: Callable[[int], None] = _ignore
    on_down: Callable[[int], None] = _ignore
    on_refused: Callable[[int], None] = _ignore
    """Called with a disconnected member's ID when its address refuses TCP connections."""
    on_answer: Callable[[str, Hello | HelloRefused | Failure], None] = _ignore
    """Called with the address and the outcome of each outgoing connection attempt."""
    on_replaced: Callable[[], None] = _ignore
    """Called when a member refuses this node because the cluster has recorded a different data
    directory (instance ID) for this node's ID."""
    factory: ConnectionFactory = field(init=False)
    """The factory for incoming connections."""
    node_id: int = field(init=False)
    _problems: ConnectionProblems = field(init=False)
    _connections: set[PeerConnection] = field(factory=set, init=False)
    _ready: dict[int, list[PeerConnection]] = field(factory=dict, init=False)
    """The connections that have completed the handshake, by node ID.  Outgoing ones come first."""
    _diallers: dict[str, Dialler] = field(factory=dict, init=False)
    _seeds: dict[str, int] = field(factory=dict, init=False)
    """Maps each extra address to dial (a *seed*) to the node ID expected there, or to 0 for any
    node."""
    _members: dict[int, str] = field(factory=dict, init=False)
    _own_addresses: set[str] = field(factory=set, init=False)
    """Addresses that turned out to lead to this node itself, and are not dialled."""
    _met_itself: bool = field(default=False, init=False)
    _running: bool = field(default=False, init=False)
    _sweeping: IDelayedCall | None = field(default=None, init=False)
    _closing: Deferred[None] | None = field(default=None, init=False)

    def __attrs_post_init__(self) -> None:
        self.factory = ConnectionFactory(self)
        self._problems = ConnectionProblems(self.clock, self.log)
        self.node_id = self.me().node_id

    def start(self) -> None:
        """Start connecting to the members, and to the addresses given to :meth:`add_seed`."""
        self._running = True
        self._sweep()
        self._update_diallers()

    def stop(self) -> Deferred[None]:
        """Close all connections.  The returned Deferred fires once they are all closed."""
        self._running = False
        if self._sweeping is not None:
            self._sweeping.cancel()
            self._sweeping = None
        for dialler in self._diallers.values():
            dialler.stop()
        self._diallers.clear()
        closing: Deferred[None] = Deferred()
        self._closing = closing
        for connection in list(self._connections):
            connection.close()
        self._check_all_closed()
        return closing

    def _check_all_closed(self) -> None:
        if self._closing is not None and not self._connections:
            closing, self._closing = self._closing, None
            closing.callback(None)

    @stops_node_on_error
    def _sweep(self) -> None:
        now = self.clock.seconds()
        for connection in list(self._connections):
            connection.check_deadline(now)
        if self._own_addresses and not self._ready:
            # No peer is connected, so retry the addresses that led to this node itself.  A host
            # name can resolve to several nodes, and may reach a different one next time.
            self._own_addresses.clear()
            self._update_diallers()
        self._sweeping = self.clock.callLater(SWEEP_SECONDS, self._sweep)

    # -- members and messages --------------------------------------------------------------------

    def set_members(self, members: Mapping[int, str]) -> None:
        """Set the members to connect to, as a mapping from node ID to "host:port"."""
        self._members = {
            node_id: address
            for node_id, address in members.items()
            if node_id != self.node_id and address
        }
        self._update_diallers()

    def add_seed(self, address: str, node_id: int = 0) -> None:
        """Connect to ``address`` in addition to the members' addresses.

        ``node_id`` is the node that is expected there, or 0 to accept any node.
        """
        self._seeds[address] = node_id
        self._update_diallers()

    def _update_diallers(self) -> None:
        if not self._running:
            return
        wanted = (set(self._members.values()) | self._seeds.keys()) - self._own_addresses
        for address in self._diallers.keys() - wanted:
            self._diallers.pop(address).stop()
        for address in sorted(wanted - self._diallers.keys()):
            self._diallers[address] = self._dialler(address)
            self._diallers[address].dial()

    def _dialler(self, address: str) -> Dialler:
        factory = ConnectionFactory(self, address)
        return Dialler(
            self.clock,
            self.random,
            lambda: self.connect(address).connect(factory),
            lambda failure: self.unreachable(address, failure),
        )

    def connected(self) -> set[int]:
        return set(self._ready)

    def problems(self) -> list[dict[str, Any]]:
        """Return recent connection problems as JSON-serializable dicts."""
        return self._problems.to_json()

    def send(self, to: int, messages: Sequence[PeerMessage]) -> bool:
        """Send ``messages`` to the node ``to``.  Return False if any of them were dropped."""
        connections = self._ready.get(to)
        return connections is not None and connections[0].send(messages)

    def renew(self, peer: int) -> None:
        """Close the connections to ``peer``, so that both sides reconnect with a new handshake."""
        for connection in list(self._ready.get(peer, ())):
            connection.close()

    def renew_all(self, but: int = 0) -> None:
        """Close all connections, including those in mid-handshake, except to the node ``but``."""
        for connection in list(self._connections):
            if connection.claims is None or connection.claims.node_id != but:
                connection.close()

    # -- callbacks of connections ----------------------------------------------------------------

    def may_accept(self, host: str | None) -> bool:
        """Return whether to accept a new connection from ``host``.

        The number of unauthenticated connections is limited, both in total and per host.
        """
        strangers = [
            each.where for each in self._connections if not each.is_ready and each.dialled is None
        ]
        return (
            self._running
            and len(strangers) < self.limits.strangers
            and (host is None or strangers.count(host) < self.limits.strangers_per_address)
        )

    def is_misled(self, address: str, hello: Hello) -> bool:
        """Return whether dialling ``address`` reached the wrong node, and if so report the problem.

        After containers restart, a host name can still resolve to an IP address that now belongs to
        a different node.  The caller must then drop the connection, so that the name is resolved
        again until it reaches the right node.
        """
        members = (node_id for node_id, each in self._members.items() if each == address)
        expected = next(members, self._seeds.get(address, 0))
        if expected in (0, hello.node_id) or hello.address == address:
            return False
        reason = f"it leads to node {hello.node_id}, and not to node {expected}"
        self._problems.report(address, "unreachable", reason)
        return True

    def opened(self, connection: PeerConnection) -> None:
        self._connections.add(connection)

    def ready(self, connection: PeerConnection, hello: Hello) -> None:
        """Start using a connection whose handshake has completed."""
        connections = self._ready.setdefault(hello.node_id, [])
        for old in list(connections):
            # Close an old connection in two cases.  If both connections are incoming, the peer has
            # reconnected, so the old one is half-open or about to close.  If the instance IDs
            # differ, the old connection leads to a previous node with the same ID, which the peer
            # has replaced.
            is_again = connection.dialled is None and old.dialled is None
            if is_again or (old.peer and old.peer.instance_id != hello.instance_id):
                connections.remove(old)
                old.close()
        connections.insert(0 if connection.dialled else len(connections), connection)
        dialler = self._diallers.get(connection.dialled or "")
        if dialler is not None:
            dialler.reset()
            self.on_answer(connection.dialled or "", hello)
        self._problems.solved(connection.where, hello.address)
        self.on_hello(hello)
        if len(connections) == 1:
            self.log.info(
                "node {node} at {address} is connected", node=hello.node_id, address=hello.address
            )
            self.on_up(hello.node_id)

    def closed(self, connection: PeerConnection, reason: Failure) -> None:
        self._connections.discard(connection)
        if connection.peer is not None:
            self._remove_ready(connection, connection.peer)
        dialler = self._diallers.get(connection.dialled or "")
        has_answer = connection.refusal is not None or connection.claims is None
        if dialler is not None and dialler.connection is connection and has_answer:
            self.on_answer(connection.dialled or "", connection.refusal or reason)
        self._dial_again()
        self._check_all_closed()

    def _dial_again(self) -> None:
        """Redial each address whose connection has closed.

        Skip an address if another outgoing connection already leads to the same peer.  A peer keeps
        only one incoming connection from this node, so two connections to it would evict each other
        forever.
        """
        for dialler in self._diallers.values():
            last = dialler.connection
            if last is not None and last not in self._connections:
                others = self._ready.get(last.peer.node_id, ()) if last.peer else ()
                if not any(each.dialled for each in others):
                    dialler.retry()

    def _remove_ready(self, connection: PeerConnection, hello: Hello) -> None:
        connections = self._ready.get(hello.node_id, [])
        if connection not in connections:
            return
        connections.remove(connection)
        if connections:
            return
        del self._ready[hello.node_id]
        if self._running:
            self.log.warn(
                "node {node} at {address} is disconnected",
                node=hello.node_id,
                address=hello.address,
            )
        self.on_down(hello.node_id)
        dialler = self._diallers.get(hello.address)
        if dialler is not None:
            # Redial immediately, to find out whether the peer's process has exited (the connection
            # is then refused).  If the peer was the leader, knowing that lets the cluster elect a
            # new leader sooner.
            dialler.retry_now()

    def refused(self, connection: PeerConnection, refusal: HelloRefused, by_peer: bool) -> None:
        if refusal.code == "self":
            # This node has dialled itself, so this method is called for both ends of the
            # connection.  The accepting end comes first, and sets _met_itself.  The dialling end
            # believes the refusal only if that flag is set, because any program could forge it.
            if not by_peer:
                self._met_itself = True
            elif connection.dialled is not None and self.is_misled(connection.dialled, self.me()):
                connection.refusal = None
                # The address belongs to another node, so do not record it as this node's own.
                # Setting ``claims`` keeps closed() from reporting this attempt to on_answer.
                connection.claims = self.me()
            elif connection.dialled is not None and self._met_itself:
                self._own_addresses.add(connection.dialled)
                self.on_answer(connection.dialled, refusal)
                self._update_diallers()
            return
        is_stranger = connection.dialled is None and connection.peer is None
        if refusal.code == "instance" and by_peer and not is_stranger:
            self.on_replaced()
        claims = connection.claims
        self._problems.report(
            connection.dialled or (claims.address if claims else connection.where),
            refusal.code,
            refusal.reason,
            "there" if by_peer else "here",
            claims.node_id if claims else 0,
        )

    def failed(self, connection: PeerConnection, code: str, reason: str) -> None:
        """Report that a connection failed because of TLS (``code`` "tls") or a protocol error."""
        if connection.is_ready:
            text = "connection with {where} closed: {reason}"
            self.log.warn(text, where=connection.where, reason=reason)
        else:
            self._problems.report(connection.where, code, reason)

    def unreachable(self, address: str, failure: Failure) -> None:
        """Report that an attempt to connect to ``address`` has failed."""
        is_refused = bool(failure.check(error.ConnectionRefusedError))
        code = "refused" if is_refused else "unreachable"
        self._problems.report(address, code, failure.getErrorMessage())
        self.on_answer(address, failure)
        if is_refused:
            for node_id, of_member in self._members.items():
                if of_member == address and node_id not in self._ready:
                    self.on_refused(node_id)
