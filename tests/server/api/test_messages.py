"""Every command of the WebSocket, well-formed and with one mistake."""

import json
from collections.abc import Iterable
from typing import Any

from hypothesis import given, settings
from hypothesis import strategies as st
from twisted.trial.unittest import SynchronousTestCase

from tests.core.auth.permissions import COMMANDS
from tests.selection import slow
from tests.support.fake_engine import FakeEngine
from tests.support.properties import examples
from uring.request_handlers.client_limits import Limits
from uring.request_handlers.websocket.session import Session

JUNK: tuple[Any, ...] = (None, True, -1, 0, 1.5, 1 << 64, "", "a", "\x00:", [], [7], {}, {"a": 1})
BEFORE: tuple[tuple[str, Any], ...] = (
    ("KV", {"Grant": {"rid": 0, "ttl": 5}}),
    ("KV", {"Put": {"rid": 0, "key": "a", "store": "b"}}),
    ("MRing", {"SetSize": {"rid": 0, "size": 8}}),
    ("MRing", {"AddNode": {"rid": 0, "node": "a"}}),
)
"""Messages after which the commands find something."""
VERSION = {"Version": {"rid": 99}}


def changed(message: Any, position: int, how: str, junk: Any) -> Any:
    """Return ``message`` with one change anywhere in it."""
    message = json.loads(json.dumps(message))
    places = list(_places(message))
    holder, place = places[position % len(places)]
    if how == "replace":
        holder[place] = junk
    elif how == "remove":
        del holder[place]
    elif isinstance(holder, list):
        holder.append(junk)
    elif how == "add":
        holder["more"] = junk
    else:
        holder["GetNodes"] = holder.pop(place)
    return message


def _places(value: Any) -> Iterable[tuple[Any, Any]]:
    """Yield every field and element within ``value``, with the object or list that holds it."""
    for place, each in value.items() if isinstance(value, dict) else enumerate(value):
        yield value, place
        if isinstance(each, dict | list):
            yield from _places(each)


class MessageTests(SynchronousTestCase):
    def ask(self, protocol: str, message: Any, as_: bool = False) -> Any:
        """Send a message on a new connection; return its only reply."""
        sent: list[Any] = []
        session = Session(
            FakeEngine(), Limits(), "1", lambda text: sent.append(json.loads(text)), lambda _: None
        )
        for each, before in (*BEFORE, (protocol, None)):
            session.received(json.dumps({"Select": {"rid": 0, "protocol": each}}).encode())
            if before is not None:
                session.received(json.dumps(before).encode())
        sent.clear()
        if as_:
            message = {"As": {"protocol": protocol, "cmd": message}}
        session.received(json.dumps(message).encode())
        replies = sent[:]
        session.received(json.dumps(VERSION).encode())
        self.assertEqual(sent[len(replies) :], [{"rid": 99, "code": 200, "data": "1"}])
        self.assertLessEqual(len(replies), 1, message)
        return replies[0] if replies else None

    def test_well_formed(self) -> None:
        """No command is refused because of its form, alone or within As."""
        for protocol, name, fields, *_ in COMMANDS:
            fields = {**fields, "lease": 1} if "lease" in fields else fields
            for as_ in (False, True):
                reply = self.ask(protocol, {name: {"rid": 7, **fields}}, as_)
                said = reply if "rid" in reply else next(iter(reply.values()))
                self.assertEqual(said["rid"], 7, (name, reply))
                self.assertNotIn(reply.get("code"), (400, 500), (name, reply))

    @slow
    @given(
        st.sampled_from(COMMANDS),
        st.integers(0, 20),
        st.sampled_from(("replace", "remove", "add", "rename")),
        st.sampled_from(JUNK),
        st.booleans(),
    )
    @settings(max_examples=examples(300), deadline=None, derandomize=True)
    def test_nearly_well_formed(
        self, command: Any, position: int, how: str, junk: Any, as_: bool
    ) -> None:
        """A message with a mistake gets an error and never a fault; the connection stays open."""
        protocol, name, fields, *_ = command
        message = changed({name: {"rid": 7, **fields}}, position, how, junk)
        reply = self.ask(protocol, message, as_)
        if reply is None:  # a subscription, where the rid is optional
            self.assertIn(name, ("Subscribe", "Unsubscribe"))
            return
        self.assertNotEqual(reply.get("code"), 500, (message, reply))
        if how == "add":
            self.assertEqual(reply.get("code"), 400, (message, reply))
        if "error" in reply:
            self.assertTrue(reply["error"]["detail"], message)
