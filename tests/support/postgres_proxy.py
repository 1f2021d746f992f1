"""A proxy that reads PostgreSQL's wire protocol, so that a test can act before any statement."""

import re
import threading
from collections import Counter
from contextlib import contextmanager
from typing import NamedTuple

from tests.support.tcp_proxy import Link, TcpProxy

_ENCRYPTION_REQUESTS = (80877103, 80877104)
_VALUE = re.compile(r"'(?:[^']|'')*'|\d+(?:\.\d+)?")


class Statement(NamedTuple):
    """Identifies a statement across repetitions of a scenario.

    A position alone would not do, because background threads send statements in between.
    """

    text: str
    """The SQL, with a question mark for each value."""
    previous: str
    """The text of the previous statement in the same transaction, if any."""
    occurrence: int
    """Counts the statements with the same ``text`` and ``previous``, from 1."""


def _read(stream, size):
    data = stream.read(size)
    if len(data) < size:
        raise EOFError
    return data


def _read_sized(stream):
    size = _read(stream, 4)
    return size + _read(stream, int.from_bytes(size) - 4)


def _read_message(stream):
    return _read(stream, 1) + _read_sized(stream)


class PostgresLink(Link):
    def __init__(self, client, server, announce):
        super().__init__(client, server)
        self.loses_answer = False
        """If True, the connection is killed when the server has executed the next statement."""
        self._announce = announce
        self._prepared = {}
        self._previous = ""

    def forward_requests(self):
        with self.client.makefile("rb") as stream:
            startup = _read_sized(stream)
            while int.from_bytes(startup[4:8]) in _ENCRYPTION_REQUESTS:
                self.client.sendall(b"N")
                startup = _read_sized(stream)
            self.send_request(startup)
            while True:
                self.send_request(self._read_request(stream))

    def _read_request(self, stream):
        """Return the messages up to one after which the client waits for an answer."""
        request = b""
        while True:
            message = _read_message(stream)
            request += message
            kind = message[:1]
            fields = message[5:].split(b"\0", 2)
            if kind == b"P":  # Parse
                self._prepared[fields[0]] = fields[1]
            elif kind == b"B":  # Bind
                self._before(self._prepared.get(fields[1], b""))
            elif kind == b"Q":  # Query
                self._before(fields[0])
            if kind not in b"PBDEC":
                return request

    def _before(self, sql):
        if not self.is_frozen:
            text = " ".join(_VALUE.sub("?", sql.decode(errors="replace")).split())
            self._announce(self, text, self._previous)
            self._previous = text

    def forward_answers(self):
        pending = b""
        while data := self.server.recv(65536):
            pending += data
            end = 0
            while (size := int.from_bytes(pending[end + 1 : end + 5])) and (
                max(size, 4) < len(pending) - end
            ):
                if pending[end : end + 1] == b"Z":  # ReadyForQuery
                    if self.loses_answer:
                        return
                    if pending[end + 5 : end + 6] == b"I":
                        self._previous = ""
                end += 1 + size
            if not self.loses_answer:
                self.client.sendall(pending[:end])
            pending = pending[end:]


class PostgresProxy(TcpProxy):
    def __init__(self, target):
        super().__init__(target)
        self._lock = threading.Lock()
        self._counts = Counter()
        self._observer = None

    @contextmanager
    def observed(self, observer):
        """Call ``observer(statement, link)`` before each statement is forwarded."""
        with self._lock:
            self._counts.clear()
            self._observer = observer
        try:
            yield
        finally:
            self._observer = None

    def make_link(self, client, server):
        return PostgresLink(client, server, self._announce)

    def _announce(self, link, text, previous):
        with self._lock:
            observer = self._observer
            self._counts[text, previous] += 1
            statement = Statement(text, previous, self._counts[text, previous])
        if observer is not None:
            observer(statement, link)
