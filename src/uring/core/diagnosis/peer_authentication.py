"""The finding about a cluster that asks clients for tokens, but believes any node."""

from uring.core.diagnosis.cluster_view import Cluster
from uring.core.diagnosis.findings import Finding, Kind


def check_peer_authentication(cluster: Cluster) -> Finding | None:
    exposed = [
        member.name
        for member in cluster.members.values()
        if member.is_alive and member.latest.get("tokens_bypassed")
    ]
    if not exposed:
        return None
    return Finding(
        Kind.OPEN_PEER_PORT,
        f"cluster {cluster.id[:8]}",
        "it has tokens, but whoever can connect to a node can pose as another node, and needs none",
        [f"{name} has neither --peer-cert nor --peer-secret-file" for name in exposed],
        [
            "(umask 077; openssl rand -base64 32 > peer-secret)  # as the user of the nodes",
            "stop all nodes, and start each with --peer-secret-file peer-secret",
        ],
    )
