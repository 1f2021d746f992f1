"""The example's workers under twistd, and the faults that they suffer."""

import signal
import socket
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from http.client import HTTPException
from itertools import pairwise
from pathlib import Path
from threading import Event
from typing import NamedTuple
from urllib.request import ProxyHandler, build_opener

from contrib import ROOT
from contrib.cluster import free_ports
from tests.support.programs import Program, environment, paused
from tests.support.waiting import WAIT_SECONDS, wait_until
from uring.core.recipes.argument_checks import TTL_SECONDS

TWISTD = Path(sys.executable).with_name("twistd")
COMMAND = [TWISTD, "--pidfile=", "-ny", ROOT / "examples/events/events.tac"]
PROBE_SECONDS = 0.02


class Redeployment(NamedTuple):
    closed: float
    """The longest time between two answers for one of the worker's keys."""
    start: float
    """The time from the new process's launch until it listened."""


class Worker(Program):
    def __init__(self, directory, name, endpoints):
        self.name = name
        (self.port,) = free_ports(1)
        self.variables = environment(directory, WORKER=name, PORT=str(self.port))
        self.set_endpoints(endpoints)
        super().__init__(COMMAND, directory / f"{name}.log", cwd=directory, env=self.variables)

    def set_endpoints(self, endpoints):
        """Choose the nodes that the next process is given."""
        self.endpoints = endpoints
        self.variables["URING_ENDPOINTS"] = ",".join(endpoints)

    def read_sum(self, key):
        """Follow the worker's redirect, if there is one.  Raises OSError."""
        url = f"http://127.0.0.1:{self.port}/sum?key={key}"
        with build_opener(ProxyHandler({})).open(url, timeout=WAIT_SECONDS) as response:
            return int(response.read())

    def crash(self):
        self.kill()
        self.start()

    def pause(self):
        with paused(self.pid):
            time.sleep(TTL_SECONDS + 2)

    def redeploy(self, key):
        """Restart the worker while asking it for ``key``, and return a Redeployment."""
        answers, is_over = [], Event()

        def probe():
            while not is_over.wait(PROBE_SECONDS):
                with suppress(OSError, HTTPException):
                    self.read_sum(key)
                    answers.append(time.monotonic())

        with ThreadPoolExecutor(1) as threads:
            probing = threads.submit(probe)
            try:
                wait_until(lambda: answers, "an answer before the redeployment")
                if (code := self.stop()) != -signal.SIGTERM:  # twistd re-raises the signal
                    raise RuntimeError(f"{self.name} has exited with {code}")
                launched = time.monotonic()
                self.start()
                wait_until(self._is_listening, "the new process")
                listening = time.monotonic()
                wait_until(lambda: answers[-1] > launched, "an answer after the redeployment")
            finally:
                is_over.set()
        probing.result()
        closed = max(later - earlier for earlier, later in pairwise(answers))
        return Redeployment(closed, listening - launched)

    def _is_listening(self):
        with socket.socket() as probe:
            return probe.connect_ex(("127.0.0.1", self.port)) == 0
