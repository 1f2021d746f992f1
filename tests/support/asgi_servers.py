"""uvicorn, gunicorn and granian as processes, and a round-robin nginx in front of them."""

import sys
from contextlib import contextmanager
from importlib.util import find_spec
from unittest import SkipTest

from contrib.cluster import free_ports
from tests.support.programs import Program, environment
from tests.support.servers import HOST, find_server, is_listening
from tests.support.waiting import wait_until

_OPTIONS = {
    "uvicorn": ("--no-access-log", "--timeout-keep-alive=600"),
    "gunicorn": ("--worker-class=uvicorn_worker.UvicornWorker", "--preload", "--keep-alive=600"),
    "granian": ("--interface=asgi",),
}
ROOT_PATH_OPTIONS = {"uvicorn": "--root-path", "granian": "--url-path-prefix"}


def require_modules(*names):
    """Raise SkipTest unless all of them are installed."""
    for name in names:
        if find_spec(name) is None:
            raise SkipTest(f"{name} is not installed")


class AsgiServer(Program):
    """Serves ``target``, such as "package.module:app".  It keeps its port when it is restarted.

    The application finds ``name`` in the variable WORKER, beside the other ``variables``.
    """

    def __init__(
        self,
        directory,
        name,
        target,
        *options,
        server="uvicorn",
        port=None,
        python=sys.executable,
        **variables,
    ):
        self.name = name
        self.port = port or free_ports(1)[0]
        address = f"--host={HOST}", f"--port={self.port}"
        if server == "gunicorn":
            address = (f"--bind={HOST}:{self.port}",)
            # All of a user's servers would share one socket.  Old versions lack the option, and
            # ignore it only in this file.
            (directory / "gunicorn.conf.py").write_text("control_socket_disable = True\n")
        super().__init__(
            [python, "-m", server, *address, *_OPTIONS[server], *map(str, options), target],
            directory / f"{name}.log",
            env=environment(directory, WORKER=name, **variables),
            cwd=directory,
            start_new_session=True,
        )

    def wait_until_listening(self):
        wait_until(lambda: self.has_exited or is_listening(self.port), f"{self.name} listens")
        assert not self.has_exited, self.output


_NGINX = """\
daemon off; master_process off; pid {directory}/nginx.pid;
events {{ worker_connections 16000; }}
http {{
    access_log off;
    {paths}
    map $http_upgrade $upgrade_or_close {{ default upgrade; "" close; }}
    upstream workers {{ {servers} }}
    server {{
        listen {host}:{port} backlog=4096;
        client_max_body_size 0;
        proxy_http_version 1.1;
        proxy_set_header Host $http_host;
        proxy_set_header Upgrade $http_upgrade;
        proxy_set_header Connection $upgrade_or_close;
        proxy_buffering off;
        proxy_request_buffering off;
        proxy_read_timeout 600s;
        location / {{ proxy_pass http://workers; }}
        location /retrying/ {{
            proxy_pass http://workers/;
            proxy_request_buffering on;
            proxy_next_upstream error non_idempotent;
        }}
    }}
}}
"""


@contextmanager
def running_nginx(directory, ports):
    """Yield the port of an nginx that takes turns among those ``ports`` that accept a connection.

    It sends a POST again only below /retrying/, and only after a broken connection.  Raises
    SkipTest.
    """
    program = find_server("nginx")
    if program is None:
        raise SkipTest("nginx is not installed")
    (port,) = free_ports(1)
    folders = ("client_body", "proxy", "fastcgi", "uwsgi", "scgi")
    settings = directory / "nginx.conf"
    settings.write_text(
        _NGINX.format(
            directory=directory,
            paths=" ".join(f"{each}_temp_path {directory / each};" for each in folders),
            servers=" ".join(f"server {HOST}:{each} max_fails=0;" for each in ports),
            host=HOST,
            port=port,
        )
    )
    with Program([program, "-e", "stderr", "-c", settings], directory / "nginx.log"):
        wait_until(lambda: is_listening(port), "nginx listens")
        yield port
