"""Starts the servers of a setup, and runs all cases against them."""

import inspect
import traceback
from contextlib import ExitStack, contextmanager
from importlib.metadata import version
from itertools import product

from attrs import frozen

from contrib.certificates import Authority
from tests.integrations.asgi.conformance import http_cases, socket_cases
from tests.integrations.asgi.conformance.door import Door
from tests.support.asgi_servers import ROOT_PATH_OPTIONS, AsgiServer
from tests.support.servers import HOST
from tests.support.waiting import wait_until
from uring.testing import fresh_node

CASES = [
    function
    for module in (http_cases, socket_cases)
    for name, function in vars(module).items()
    if inspect.isfunction(function) and function.__module__ == module.__name__ and name[0] != "_"
]
FAULTS_OF_UVICORN_0_30 = (
    http_cases.a_disconnect_ends_a_stream,
    socket_cases.a_socket_ends_as_the_server_ends_it_when_the_application_fails_or_returns,
)
"""These cases hang on that version without any router, so there is nothing to compare with."""
UNEXPECTED_IN_LOGS = ("was never retrieved", "never awaited", "Exception in callback", "panicked")


@frozen
class Setup:
    framework: str
    server: str
    has_tls: bool = False
    """Whether the workers forward by TLS."""
    root_path: str = ""

    def __str__(self):
        extras = [" with TLS"] * self.has_tls + [f" under {self.root_path}"] * bool(self.root_path)
        return f"{self.framework} on {self.server}{''.join(extras)}"


SETUPS = [
    Setup(framework, server, has_tls, "/api" if has_tls == (framework == "fastapi") else "")
    for framework, server, has_tls in product(
        ("fastapi", "django"), ("uvicorn", "granian"), (False, True)
    )
]


def _tls_variables(directory):
    authority = Authority.create(directory)
    certificate = authority.issue("worker", HOST)
    key = certificate.with_suffix(".key")
    return {"URING_CA": str(authority.path), "CERT": str(certificate), "CERT_KEY": str(key)}


@contextmanager
def _running(setup, directory):
    """Yield the doors without a router, at the owner and at another worker."""
    target = f"{__package__}.with_{setup.framework}:app"
    options = [ROOT_PATH_OPTIONS[setup.server], setup.root_path] if setup.root_path else []
    variables = _tls_variables(directory) if setup.has_tls else {}
    with ExitStack() as stack:
        variables["URING_ENDPOINTS"] = f"http://{stack.enter_context(fresh_node()).endpoint}"
        servers = [
            stack.enter_context(
                AsgiServer(directory, name, target, *options, server=setup.server, **variables)
            )
            for name in ("direct", "a", "b")
        ]
        doors = {}
        for each in servers:
            each.wait_until_listening()
            doors[each.name] = Door(each.port, setup.root_path * (setup.server == "granian"))
        wait_until(lambda: all(it.ask("plain/worker")[0] == 200 for it in doors.values()))
        (owner,) = {doors[name].json("plain/worker") for name in "ab"}
        other = "ab".replace(owner, "")
        yield {"direct": doors["direct"], "owner": doors[owner], "other worker": doors[other]}


def _failure_of(case, doors):
    results = {}
    for name, door in doors.items():
        try:
            results[name] = case(door)
        except Exception:
            return f"{name}: {traceback.format_exc()}"
    if any(each != results["direct"] for each in results.values()):
        return "".join(f"\n  {name}: {result!r:.3000}" for name, result in results.items())
    return None


def run_cases(setup, directory):
    """Yield the name of each case, and why it has failed, or None."""
    is_old = setup.server == "uvicorn" and version("uvicorn").startswith("0.30.")
    with _running(setup, directory) as doors:
        for case in CASES:
            if is_old and case in FAULTS_OF_UVICORN_0_30:
                continue
            yield case.__name__, _failure_of(case, doors)
    lines = [line for name in "ab" for line in (directory / f"{name}.log").read_text().splitlines()]
    found = [line for line in lines if any(each in line for each in UNEXPECTED_IN_LOGS)]
    yield "the_workers_log_no_stray_errors", "\n".join(found) or None
