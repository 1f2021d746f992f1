"""Checks that a connection leads to the cluster that the client knows, before a call uses it.

An endpoint can start to lead to a new or restored cluster at any time.  A write that was computed
from the previous cluster's data must not be sent there.
"""

from weakref import WeakSet

from uring.core.etcd_protocol import messages as m
from uring.core.keyspace.commands import Range
from uring.core.keyspace.keys import AUTH
from uring.core.recipes.known_cluster import KnownCluster
from uring.errors import OtherCluster
from uring.etcd_engine.address import EtcdAddress
from uring.etcd_engine.grpc import errors
from uring.etcd_engine.grpc.connection import GrpcConnection
from uring.etcd_engine.grpc.errors import CallFailed, Kind
from uring.etcd_engine.grpc.methods import RANGE
from uring.etcd_engine.translation import Translation


class IdentityCheck:
    def __init__(self, cluster: KnownCluster, address: EtcdAddress) -> None:
        self._cluster = cluster
        self._verified: WeakSet[GrpcConnection] = WeakSet()
        """The connections that are known to lead to the cluster."""
        self._probe = Translation(address.prefix).range(Range(AUTH)).SerializeToString()
        """A cheap read, whose response has the cluster's ID and revision in its header."""
        cluster.followers[self] = None

    def cluster_replaced(self) -> None:
        self._verified.clear()

    async def verify(
        self, connection: GrpcConnection, endpoint: str, token: str, limit: float
    ) -> CallFailed | None:
        """Return why ``connection`` may lead to another cluster, or None if it does not."""
        cluster = self._cluster
        expected = cluster.expectation
        generation = cluster.generation
        if connection in self._verified or not expected.revision:
            return None
        messages, failure = await connection.exchange(RANGE, token, self._probe, limit, True)
        try:
            if failure is not None:
                raise failure
            header = RANGE.parse(messages).header
            expected.require_id(_id_in(header))
            expected.require_revision(header.revision)
        except CallFailed as problem:
            if errors.NO_LEADER in str(problem):
                cluster.answered()
            is_in_doubt = problem.kind is Kind.IN_DOUBT  # but the call itself was not sent
            return CallFailed(str(problem), Kind.NOT_STARTED) if is_in_doubt else problem
        except OtherCluster as proof:
            cluster.refused(endpoint, proof, generation)
            return CallFailed(str(proof), Kind.NOT_STARTED)
        if generation == cluster.generation:
            self.note(connection, header, 0)
        return None

    def note(self, connection: GrpcConnection, header: m.ResponseHeader, known: int) -> None:
        """Record a response to a request that was sent when the revision ``known`` had been seen.

        A connection to a proxy outlives the cluster behind it, so any doubt causes another check.
        """
        if not header.cluster_id:  # a proxy's own response
            return
        if self._cluster.id in ("", _id_in(header)) and header.revision >= known:
            self._verified.add(connection)
            self._cluster.answered(header.revision, _id_in(header))
        else:
            self._verified.discard(connection)


def _id_in(header: m.ResponseHeader) -> str:
    return f"{header.cluster_id:016x}"
