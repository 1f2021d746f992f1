"""Clients that write and read through any worker, and follow its redirects."""

import random
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from http.client import HTTPConnection, HTTPException
from itertools import compress, count
from urllib.parse import urlsplit

from attrs import frozen

from tests.long.runner import none_of
from tests.support.waiting import wait_until

CLIENTS = 4
READERS = 8
PAUSE_SECONDS = 0.2
"""Before each write and read of a client, which makes at most 40 requests a second in all."""
REQUEST_SECONDS = 30
MAX_REDIRECTS = 10
NO_ANSWER = 0


@frozen
class Reply:
    status: int
    body: bytes


def request(method, url, body=None, seconds=REQUEST_SECONDS):
    """Follow redirects, but never retry.  After a connection error, the status is NO_ANSWER."""
    for _ in range(MAX_REDIRECTS):
        parts = urlsplit(url)
        try:
            with closing(HTTPConnection(parts.netloc, timeout=seconds)) as connection:
                connection.request(method, parts.path, body)
                response = connection.getresponse()
                reply = Reply(response.status, response.read())
        except (OSError, HTTPException) as error:
            return Reply(NO_ANSWER, f"{url}: {error!r}".encode())
        if reply.status != 307:
            break
        url = response.headers["Location"]
    return reply


def value_of(key):
    return f"the value of {key}".encode()


class Load:
    """``entries`` returns the URLs that a load balancer would choose from.

    Each key is written once.  Otherwise, a request that timed out could overwrite a later one,
    which would look like a lost write.
    """

    def __init__(self, entries):
        self.acknowledged = []
        self.failures = []
        """The requests that got a 503, or no answer."""
        self.wrong = []
        """The requests that got any other unexpected answer, such as a 404 for a written key."""
        self._entries = entries
        self._stopping = threading.Event()
        self._threads = [threading.Thread(target=self._run, args=[n]) for n in range(CLIENTS)]

    def __enter__(self):
        for thread in self._threads:
            thread.start()
        return self

    def __exit__(self, *raised):
        self.stop()

    def stop(self):
        self._stopping.set()
        for thread in self._threads:
            thread.join()

    def _run(self, client):
        for number in count():
            if self._stopping.wait(PAUSE_SECONDS):
                return
            key = f"{client}-{number}"
            if self._send("PUT", key, value_of(key)):
                self.acknowledged.append(key)
            # A stale copy lacks the recent keys, and an incomplete one may lack any.
            if keys := random.choice([self.acknowledged, self.acknowledged[-20:]]):
                self.read(random.choice(keys))

    def read(self, key):
        """Return whether an acknowledged key is served, with its value."""
        return self._send("GET", key)

    def read_all(self, keys):
        """Return those of the keys that are served.  The reads overlap, since each may wait."""
        keys = list(keys)
        with ThreadPoolExecutor(READERS) as threads:
            return set(compress(keys, threads.map(self.read, keys)))

    def _send(self, method, key, body=None):
        entry = random.choice(self._entries())
        reply = request(method, f"{entry}/keys/{key}", body)
        if reply == Reply(200, value_of(key)):
            return True
        problems = self.failures if reply.status in (503, NO_ANSWER) else self.wrong
        problems.append(f"{method} {key} at {entry}: {reply}")
        return False

    def wait_for_writes(self, number=30):
        goal = len(self.acknowledged) + number
        wait_until(lambda: len(self.acknowledged) >= goal, "acknowledged writes")

    def check_data(self):
        """Stop the load, read every acknowledged key, and yield the checks of all scenarios."""
        self.stop()
        missing = set(self.acknowledged) - self.read_all(self.acknowledged)
        yield none_of(f"missing keys, of {len(self.acknowledged)} acknowledged", missing)
        yield none_of("stale, empty or unexpected answers", self.wrong)
