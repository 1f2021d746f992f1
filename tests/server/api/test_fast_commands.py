"""The fast code for Put and Get on the WebSocket, compared with the code for all commands."""

import json
from typing import Any
from unittest.mock import patch

from hypothesis import given, settings
from hypothesis import strategies as st

from tests.selection import slow
from tests.server.api.session_support import SessionTestCase
from tests.support.properties import examples
from uring.core.keyspace.commands import Put
from uring.core.keyspace.limits import KEY_BYTES_MAX, VALUE_BYTES_MAX
from uring.request_handlers.websocket import fast_commands
from uring.request_handlers.websocket.session import READS_MAX

KEYS = st.sampled_from(["a", "ä", "binary"])
GETS = st.fixed_dictionaries({"rid": st.integers(-9, 99), "key": KEYS})
PUTS = st.fixed_dictionaries(
    {"rid": st.integers(-9, 99), "key": KEYS, "store": st.text()},
    optional={"returns": st.sampled_from(["old", "revision"]), "idempotency_key": KEYS},
)
RUNS = st.lists(st.fixed_dictionaries({"Get": GETS})) | st.lists(
    st.fixed_dictionaries({"Put": PUTS})
)
UNUSUAL: dict[str, list[Any]] = {
    "rid": [2**63, 2**64, 1.0, None, True],
    "key": ["", "\ud800", "😀" * (KEY_BYTES_MAX // 4), "😀" * (KEY_BYTES_MAX // 4 + 1)],
    "store": [None, "ä" * (VALUE_BYTES_MAX // 2 + 1)],
    "revision": [1],
    "idempotency_key": ["", None, "ä" * 255],
    "returns": ["new", None],
    "unknown": [1],
}


class FastCommandsTests(SessionTestCase):
    def replies(self, runs: list[list[Any]]) -> list[Any]:
        self.setUp()
        self.select("KV")
        self.engine.submit([Put(b"kbinary", b"\xff")], lambda results: None)
        for run in filter(None, runs):
            self.session.received(*[json.dumps(each).encode() for each in run])
        self.assertEqual(self.session.in_flight, 0)
        return self.sent

    def compare(self, runs: list[list[Any]]) -> None:
        with patch.object(fast_commands, "decode", lambda texts: None):
            expected = self.replies(runs)
        self.assertEqual(self.replies(runs), expected)

    @settings(deadline=None, max_examples=examples(50))
    @given(st.lists(RUNS, max_size=4))
    def test_plain(self, runs: list[list[Any]]) -> None:
        """Plain commands take the fast path, and get the same replies."""
        for run in filter(None, runs):
            self.assertIsNotNone(fast_commands.decode([json.dumps(run[0]).encode()]))
        self.compare(runs)

    def test_many_reads(self) -> None:
        """Each reply has its own rid if the reads are divided into several requests."""
        self.compare([[{"Get": {"rid": rid, "key": "a"}} for rid in range(2 * READS_MAX + 1)]])

    @slow
    def test_unusual(self) -> None:
        """Unusual and invalid commands get the same replies, also after plain ones."""
        get = {"rid": 1, "key": "a"}
        for name, plain in (("Get", get), ("Put", {**get, "store": "v"})):
            self.compare([[{name: plain, "Delete": get}], [{name: plain}, {"Delete": get}]])
            for field, values in UNUSUAL.items():
                self.compare([[{name: plain}, {name: {**plain, field: each}}] for each in values])
