"""The identity of a data directory: its cluster, node and instance."""

import hashlib

from attrs import frozen

ID_BYTES = 16
"""The length in bytes of a cluster ID or an instance ID."""


@frozen
class Identity:
    """A data directory's identity, which the node sends to each peer when they connect.

    ``cluster_id`` is empty until the node joins a cluster.  ``instance_id`` is generated when the
    directory is created, so a node that comes back with a different ``instance_id`` has lost its
    disk.  ``incarnation`` counts how many times the directory has been opened.

    During a recovery or restore, ``cluster_id`` consists of zeros.
    """

    cluster_id: bytes
    node_id: int
    instance_id: bytes
    incarnation: int

    @property
    def life(self) -> int:
        """A number from 1 to 2**63 - 1 that identifies this run of the node.

        The upper 31 bits are a hash of ``instance_id``, and the lower 32 bits are ``incarnation``.
        The hash is needed because ``incarnation`` restarts at 1 when a node loses its disk.
        Proposals from the node's old runs may still be in flight then, and must not be mistaken for
        new ones.
        """
        instance = int.from_bytes(hashlib.blake2b(self.instance_id, digest_size=4).digest()) >> 1
        return instance << 32 | self.incarnation
