"""The child process of a client whose data is in etcd."""

from __future__ import annotations

import sys
from pathlib import Path

from twisted.trial.unittest import SynchronousTestCase

from tests.engine.test_engines import run_etcd
from tests.selection import slow
from uring.client import etcd_process
from uring.client.configuration import TIMEOUT_SECONDS
from uring.client.sync import Client


class StartTests(SynchronousTestCase):
    @slow
    def test_slow_start(self):
        """The first call waits for the child, also if that takes longer than the time-out."""
        (server,) = run_etcd()
        late = Path(self.mktemp()).absolute()
        late.write_text(f'#!/bin/sh\nsleep {TIMEOUT_SECONDS + 1}\nexec "{sys.executable}" "$@"\n')
        late.chmod(0o755)
        self.patch(etcd_process, "interpreter", lambda: str(late))
        with Client(f"etcd://{server.endpoint}/slow-start") as client:
            client.put("a", "1")
            self.assertEqual(client.get("a"), "1")
