"""Why a worker has not passed a request to the application."""

from typing import Literal, TypeAlias

import msgspec

Code: TypeAlias = Literal["moved", "free", "full", "busy", "unavailable", "failed"]
"""
moved
    Another worker owns the key.
free
    Nobody owns it, and the entry has not asked this worker to claim it.
full
    This worker has ``max_keys`` keys.
busy
    This worker cannot take the key now, but another one may.
unavailable
    The key cannot be served now, by whichever worker.
failed
    The entry does not retry, for example because the key's lifespan has failed to start.
"""


class Refusal(msgspec.Struct, frozen=True, array_like=True, tag=True):
    """The application has not seen the request, so retrying it is safe."""

    code: Code
    text: str
    """The explanation in the 503 response.  Strangers read it, so it names no address or token."""
    owner: int = 0
    """For "moved", the lease to which the key's record is attached."""
    can_evict: bool = False
    """For "full", whether the worker would make room if asked."""


STOPPING = Refusal("busy", "the worker is stopping")
UNREACHABLE = Refusal("busy", "the key's owner cannot be reached")
EXITED = Refusal("busy", "the key's owner cannot be reached, and has probably exited")
NO_CLUSTER = Refusal("unavailable", "the cluster does not respond")
