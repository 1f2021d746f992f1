"""Starts moto's imitation of S3, and a real SeaweedFS."""

import json
from contextlib import contextmanager
from pathlib import Path
from tempfile import TemporaryDirectory

from contrib.cluster import free_ports
from tests.support.buckets.endpoints import ACCESS_KEY, HOST, SECRET_KEY, Endpoint
from tests.support.leftovers import shared_fixture
from tests.support.programs import Program, find, python
from tests.support.waiting import wait_until

_PORTS = ("", ".grpc")
MOTO = """
import logging, sys, threading
from moto.moto_server.werkzeug_app import create_backend_app
from werkzeug.serving import run_simple

s3 = create_backend_app("s3")
lock = threading.Lock()

def one_at_a_time(environ, start_response):
    with lock:  # or two conditional PUTs could both succeed
        return list(s3(environ, start_response))

logging.getLogger("werkzeug").setLevel(logging.ERROR)
run_simple(sys.argv[1], int(sys.argv[2]), one_at_a_time, threaded=True)
"""


@contextmanager
def running_moto(directory):
    """Yield its endpoint.  It keeps the objects in memory, and accepts any keys."""
    endpoint = Endpoint(*free_ports(1))
    command = python("-c", MOTO, HOST, endpoint.port)
    with Program(command, directory / "moto.log", env=endpoint.environment()):
        wait_until(endpoint.create_bucket, f"moto; see {directory}", ignoring=OSError)
        yield endpoint


@shared_fixture
def shared_moto(stack):
    directory = stack.enter_context(TemporaryDirectory(prefix="uring-moto-"))
    return stack.enter_context(running_moto(Path(directory)))


@contextmanager
def running_seaweedfs(directory):
    """Yield its endpoint.  It checks signatures.  Raises SkipTest if ``weed`` is not installed."""
    data = directory / "seaweedfs"
    data.mkdir()
    keys = {"accessKey": ACCESS_KEY, "secretKey": SECRET_KEY}
    identity = {"name": "tests", "credentials": [keys], "actions": ["Admin"]}
    (data / "s3.json").write_text(json.dumps({"identities": [identity]}))
    names = [f"{it}.port{kind}" for it in ("s3", "master", "volume", "filer") for kind in _PORTS]
    ports = dict(zip(names, free_ports(len(names)), strict=True))
    command = [
        find("weed"),
        "-logtostderr",
        "server",
        f"-dir={data}",
        f"-ip={HOST}",
        "-master.telemetry=false",
        "-master.volumeSizeLimitMB=1024",
        "-volume.max=1000",  # each bucket takes several volumes
        "-s3",
        "-s3.config=s3.json",
        "-s3.port.iceberg=0",
        *(f"-{name}={port}" for name, port in ports.items()),
    ]
    endpoint = Endpoint(ports["s3.port"])
    with Program(command, directory / "seaweedfs.log", cwd=data, env=endpoint.environment()):
        what = f"SeaweedFS; see {directory}"
        for _ in range(2):  # after its start, it delays the second bucket's first write by 10 s
            bucket = wait_until(endpoint.create_bucket, what, ignoring=OSError, interval=0.2)
            endpoint.objects(bucket).put("ready", b"yes")
        yield endpoint
