"""Why a worker has not passed a request to the application."""

from typing import Literal

import msgspec

type Code = Literal["moved", "free", "full", "busy", "unavailable", "failed"]
"""Why a worker has refused a request:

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
    """A worker's answer that it has not run a request, so that retrying it elsewhere is safe."""

    code: Code
    text: str
    """The explanation in the 503 response.  It is public, so it has no address or token."""
    owner: int = 0
    """For "moved", the lease of the worker that owns the key, or 0 if that is unknown."""
    can_evict: bool = False
    """For the code "full", whether the worker could make room by ending another key."""


STOPPING = Refusal("busy", "the worker is stopping")
UNREACHABLE = Refusal("busy", "the key's owner cannot be reached")
EXITED = Refusal("busy", "the key's owner cannot be reached, and has probably exited")
NO_CLUSTER = Refusal("unavailable", "the cluster does not respond")
