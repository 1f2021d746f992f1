"""The three routers, in uvicorn."""

import os
import signal
from collections.abc import Sequence
from urllib.parse import quote

from bench.growth.trial import Trial
from bench.routing.crowd import READ, Crowd
from bench.routing.servers import Server, Servers
from uring.client.sync import Client

VNODES = 16


def _start(trial: Trial, factory: str, **variables: str) -> Server:
    application = f"bench.routing.application:{factory}"
    servers = trial.enter_context(Servers(trial))
    server = servers.uvicorn("--factory", application, FRAMEWORK="bare", **variables)
    trial.clients.append(server.pid)
    return server


def _visit(trial: Trial, name: str, server: Server, keys: Sequence[str], headers: str = "") -> None:
    with trial.measure(name), Crowd(server.port) as crowd:
        crowd.visit(READ._replace(headers=headers), keys)


def _stop(trial: Trial, name: str, server: Server) -> None:
    with trial.measure(name):
        os.kill(server.pid, signal.SIGTERM)
        os.waitid(os.P_PID, server.pid, os.WEXITED | os.WNOWAIT)  # a zombie has its CPU time
    trial.clients.remove(server.pid)


def routers(trial: Trial) -> None:
    """The size is the number of keys or requests."""
    keys = list(map(quote, trial.inputs.names(trial.size, separator=".")))
    owner = _start(trial, "routed")
    _visit(trial, "Router, new keys", owner, keys)
    _visit(trial, "Router, own keys", owner, keys)
    _visit(trial, "Router, forwarded keys", _start(trial, "routed"), keys)
    trial.monitor()
    trial.show("routers show bench --text")
    _stop(trial, "Router, stopping", owner)

    owner = _start(trial, "with_sessions")
    _visit(trial, "SessionRouter, new sessions", owner, keys)
    cookie = f"Cookie: {owner.header('/', 'set-cookie').partition(';')[0]}\r\n"
    _visit(trial, "SessionRouter, forwarded", _start(trial, "with_sessions"), keys, cookie)

    with Client() as client:
        client.ring("tenants").create(VNODES)
    owner = _start(trial, "sharded", RING="tenants", FOLDER=str(trial.directory / "worker"))
    _visit(trial, "RingRouter, new keys", owner, keys)
    _stop(trial, "RingRouter, stopping", owner)
