"""Authentication of nodes by a shared secret, which is never sent.

Both hellos contain a nonce.  First the dialling side sends its proof, then the accepting side, so
that an attacker who connects receives nothing to test secrets against.  A proof is an HMAC-SHA-256
of the side and of both hellos (nonces, ids, cluster, protocol version and addresses).  A recorded
proof is therefore valid on no other connection, and a reflected one is that of the wrong side.

The messages that follow are neither encrypted nor protected: an attacker who can modify packets can
take over the connection after the proofs.  Use TLS in networks where that is possible.
"""

from __future__ import annotations

import hashlib
import hmac
import os
from contextlib import suppress
from typing import Literal

from attrs import field, frozen

from uring.utils.inputs.environment import unquote
from uring.utils.inputs.files import InputError, decode

NONCE_BYTES = 32
SECRET_BYTES_MIN = 16

Side = Literal["dialled", "accepted"]


@frozen
class Secret:
    """The secret that all nodes of a cluster share.  Raises ValueError if it is too short."""

    _key: bytes = field(repr=False)
    _earlier: Secret | None = None
    """The secret that earlier releases took from the same file or variable, if it differs."""
    _refused_at: set[str] = field(factory=set, init=False, eq=False)
    """The addresses at which the next attempt uses the earlier secret."""

    @classmethod
    def in_file(cls, content: bytes) -> Secret:
        """Return the secret in a file, which is a text in any usual form, or random bytes."""
        key = raw = content.strip()
        with suppress(InputError):
            key = decode(content, "").encode().strip()
        return cls._with_fallback(key, raw)

    @classmethod
    def in_variable(cls, value: str) -> Secret:
        """Return the secret in an environment variable, which may have quotes around it."""
        return cls._with_fallback(unquote(value).encode(), value.encode())

    @classmethod
    def _with_fallback(cls, key: bytes, raw: bytes) -> Secret:
        return cls(raw) if key == raw or len(key) < SECRET_BYTES_MIN else cls(key, cls(raw))

    def __attrs_post_init__(self) -> None:
        if len(self._key) < SECRET_BYTES_MIN:
            raise ValueError(
                f"the peer secret has {len(self._key)} bytes; at least {SECRET_BYTES_MIN} are "
                "needed, for example from: openssl rand -base64 32"
            )

    def for_dialling(self, address: str) -> Secret:
        """Return the secret to try at ``address``, where an earlier release may run."""
        return self._earlier if self._earlier and address in self._refused_at else self

    def refused_at(self, address: str) -> None:
        """Let the next attempt at ``address`` use the other secret."""
        self._refused_at.symmetric_difference_update({address})

    def nonce(self) -> bytes:
        return os.urandom(NONCE_BYTES)

    def prove(self, side: Side, dialled: bytes, accepted: bytes) -> bytes:
        """Return the proof of one side of a connection, given the encoded hellos of both."""
        hellos = hashlib.sha256(dialled).digest() + hashlib.sha256(accepted).digest()
        return hmac.digest(self._key, b"uring/1 " + side.encode() + b"\0" + hellos, "sha256")

    def proven_by(self, proof: bytes, side: Side, dialled: bytes, accepted: bytes) -> Secret | None:
        """Return the secret that was used for a proof, this one or the earlier one; else None."""
        if hmac.compare_digest(proof, self.prove(side, dialled, accepted)):
            return self
        return self._earlier and self._earlier.proven_by(proof, side, dialled, accepted)
