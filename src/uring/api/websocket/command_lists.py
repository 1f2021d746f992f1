"""Lists of commands outside of a WebSocket, as POST /kv takes them."""

from __future__ import annotations

from twisted.internet.defer import Deferred

from uring.api.client_limits import Limits
from uring.api.schema import kv, replies
from uring.api.schema.arguments import Consistency
from uring.api.schema.decode import decode_list
from uring.api.websocket.session import Session
from uring.engine.interface import Engine

_COMMANDS = {shape.__name__: shape for shape in kv.COMMANDS}


class _StaleGet(kv.Get, frozen=True):
    consistency: Consistency = "stale"


def run_commands(engine: Engine, limits: Limits, is_stale: bool, text: bytes) -> Deferred[bytes]:
    """Run a JSON array of commands without rids, and return the array of their replies."""
    texts = decode_list(text, limits.batch_commands)
    answers: Deferred[bytes] = Deferred()
    batch = replies.BatchReply(
        len(texts), limits.batch_answer_bytes, answers.callback, with_rids=False
    )
    session = Session(engine, limits, "", send=lambda reply: None, set_busy=lambda is_busy: None)
    session.run_list(texts, {**_COMMANDS, "Get": _StaleGet} if is_stale else _COMMANDS, batch)
    return answers
