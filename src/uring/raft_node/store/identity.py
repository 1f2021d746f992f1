"""The identity of a data directory: its cluster, node and instance."""

from __future__ import annotations

import hashlib

from attrs import frozen

ID_BYTES = 16
"""The length of a cluster ID and of an instance ID."""


@frozen
class Identity:
    """The identity that a node sends in every hello.

    ``cluster_id`` is empty until the node belongs to a cluster.  ``instance_id`` is created with
    the directory, so a node that returns with another one has lost its disk.  ``incarnation``
    counts how often the directory was opened.
    """

    cluster_id: bytes
    node_id: int
    instance_id: bytes
    incarnation: int

    @property
    def life(self) -> int:
        """The number of this incarnation of this directory, from 1 to 2**63 - 1.

        A node that has lost its disk counts its incarnations from 1 again, while its old proposals
        may still be under way, and must not be confused with new ones.  So the upper 31 bits are a
        hash of the instance, and only the lower 32 bits are the incarnation.
        """
        instance = int.from_bytes(hashlib.blake2b(self.instance_id, digest_size=4).digest()) >> 1
        return instance << 32 | self.incarnation
