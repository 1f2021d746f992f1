"""The sources of the events, which the run publishes bit by bit."""

import json
import threading
from collections import Counter
from contextlib import suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.parse import parse_qs, urlsplit

from contrib.cluster import free_ports

SOURCES = [f"source-{number}" for number in range(6)]
KEYS = [f"user-{number}" for number in range(40)]
BATCH = 100


class Feed(ThreadingHTTPServer):
    def __init__(self, random):
        super().__init__(("127.0.0.1", *free_ports(1)), _Handler)
        self._random = random
        self.events = {source: [] for source in SOURCES}
        self.sums = Counter()
        self.reads = []
        """The size of each batch that was read."""
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def __exit__(self, *raised):
        self.shutdown()
        super().__exit__(*raised)

    @property
    def count(self):
        return sum(map(len, self.events.values()))

    def url(self, source):
        return f"http://127.0.0.1:{self.server_port}/{source}"

    def publish(self, count):
        for _ in range(count):
            events = self.events[self._random.choice(SOURCES)]
            key, amount = self._random.choice(KEYS), self._random.randint(1, 1000)
            self.sums[key] += amount
            events.append({"offset": len(events) + 1, "key": key, "amount": amount})


class _Handler(BaseHTTPRequestHandler):
    def handle(self):
        with suppress(ConnectionError):  # the worker was stopped or killed
            super().handle()

    def do_GET(self):
        url = urlsplit(self.path)
        after = int(parse_qs(url.query)["after"][0])
        batch = self.server.events[url.path[1:]][after : after + BATCH]
        if batch:
            self.server.reads.append(len(batch))
        self.send_response(200)
        self.end_headers()
        self.wfile.write(json.dumps(batch).encode())

    def log_message(self, *arguments):
        pass
