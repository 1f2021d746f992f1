"""Scenarios with one run, whose steps are long.  Requests arrive at a worker that forwards them."""

import os
import signal
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager, suppress
from functools import partial

import httpx

from contrib.cluster import free_ports
from tests.long.runner import none_of
from tests.support.programs import Program
from tests.support.runs_example.service import Service
from tests.support.servers import find_server, is_listening
from tests.support.waiting import wait_until

NGINX = """\
daemon off; master_process off; pid nginx.pid;
events {{}}
http {{
    access_log off;
    client_body_temp_path body; proxy_temp_path proxy;
    fastcgi_temp_path fastcgi; uwsgi_temp_path uwsgi; scgi_temp_path scgi;
    server {{
        listen 127.0.0.1:{port};
        location / {{ proxy_pass {url}; proxy_http_version 1.1; proxy_read_timeout 30s; }}
    }}
}}
"""


@contextmanager
def behind_nginx(directory, url):
    (port,) = free_ports(1)
    (directory / "nginx.conf").write_text(NGINX.format(port=port, url=url))
    command = [find_server("nginx"), "-e", "stderr", "-p", directory, "-c", "nginx.conf"]
    with Program(command, directory / "nginx.log"):
        wait_until(lambda: is_listening(port), "nginx")
        yield f"http://127.0.0.1:{port}"


@contextmanager
def running(directory, postgres, seconds, **variables):
    """Yield a service, its run, and another worker's URL.  The first step's time starts then."""
    with Service(directory, postgres, workers=1, **variables) as service, ExitStack() as stack:
        with service.holding(0):
            run = service.create(f"work {seconds}")
            service.wait_for_step([run], 0)
            other = stack.enter_context(service.other_worker())
        yield service, run, other


def cancelled(directory, postgres, is_draining=False):
    with running(directory, postgres, 60, STEPS=2) as (service, run, other):
        if is_draining:
            os.kill(service.attempts()[0].process, signal.SIGTERM)
            service.wait_for_log("is draining")
        began = time.monotonic()
        service.cancel(run, other)
        delay = service.interrupted_at(run) - began
        yield f"the step has stopped {delay:.3f} s after the request", delay < 2
        service.wait_until_nothing_is_left()
        yield "the run stays canceled", service.row(run).status == "canceled"
        yield "no further step has begun", len(service.attempts()) == 1
        yield none_of("warnings", service.warnings())


def quiet(directory, postgres, has_heartbeat=True):
    variables = {} if has_heartbeat else {"HEARTBEAT": 3600}
    with (
        running(directory, postgres, 75, STEPS=1, **variables) as (service, run, other),
        ThreadPoolExecutor() as threads,
    ):
        streams = [
            threads.submit(follow, service, run, directory / name, url)
            for name, url in (("direct", service.url), ("forwarded", other))
        ]
        for name, seconds, has_ended in (each.result() for each in streams):
            outcome = "reached the run's end" if has_ended else "was cut"
            is_right = (has_ended and seconds >= 70) if has_heartbeat else not has_ended
            yield f"the {name} stream {outcome} after {seconds:.0f} s", is_right


def follow(service, run, directory, url):
    directory.mkdir()
    with behind_nginx(directory, url) as proxy:
        began, has_ended = time.monotonic(), False
        with suppress(httpx.RemoteProtocolError):
            has_ended = '"finished"' in service.http.get(f"{proxy}/runs/{run}/events").text
        return directory.name, time.monotonic() - began, has_ended


def terminated(directory, postgres):
    """The first step ends in the drain, the second one in the stop, and the third one elsewhere."""
    with running(directory, postgres, 20, STEPS=3) as (service, run, _):
        owner = service.attempts()[0].process
        os.kill(owner, signal.SIGTERM)
        service.wait_for_ends()
        attempts = [(each.step, each.process == owner) for each in service.attempts()]
        yield "the run has finished", service.row(run).status == "finished"
        expected = [(0, True), (1, True), (2, False)]
        yield "the run has moved between two steps, and repeated none", attempts == expected
        yield none_of("warnings", service.warnings())


SCENARIOS = {
    "cancelled": cancelled,
    "cancelled-in-drain": partial(cancelled, is_draining=True),
    "quiet": quiet,
    "quiet-without-heartbeat": partial(quiet, has_heartbeat=False),
    "terminated": terminated,
}
