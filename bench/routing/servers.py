"""Starts uvicorn and nginx for a measurement."""

import os
import shutil
import subprocess
import sys
from contextlib import ExitStack
from dataclasses import dataclass
from http.client import HTTPConnection

from bench.uring import Uring
from contrib import ROOT
from contrib.cluster import free_ports

_NGINX_SETTINGS = """
daemon off;
master_process off;
pid nginx.pid;
events {{}}
http {{
    access_log off;
    client_body_temp_path .; proxy_temp_path .; fastcgi_temp_path .;
    uwsgi_temp_path .; scgi_temp_path .;
    keepalive_requests 100000000;
    map $http_upgrade $upgrade {{ default upgrade; '' ''; }}
    upstream workers {{ {servers} keepalive 32; keepalive_requests 100000000; }}
    server {{
        listen 127.0.0.1:{port};
        location / {{
            proxy_pass http://workers;
            proxy_http_version 1.1;
            proxy_set_header Upgrade $http_upgrade;
            proxy_set_header Connection $upgrade;
        }}
    }}
}}
"""


def find_nginx() -> str | None:
    return shutil.which("nginx", path=f"{os.environ['PATH']}{os.pathsep}/usr/sbin")


@dataclass(frozen=True)
class Server:
    port: int
    pid: int

    def header(self, path: str, name: str) -> str | None:
        """Return a header of the response to a GET request.  Raises OSError."""
        connection = HTTPConnection("127.0.0.1", self.port, timeout=30)
        try:
            connection.request("GET", path)
            return connection.getresponse().getheader(name)
        finally:
            connection.close()


class Servers(ExitStack):
    def __init__(self, cluster: Uring) -> None:
        super().__init__()
        self._cluster = cluster

    def uvicorn(self, *arguments: str, **variables: str) -> Server:
        (port,) = free_ports(1)
        options = (f"--port={port}", "--no-access-log", "--log-level=warning")
        variables["URING_ENDPOINTS"] = ",".join(self._cluster.endpoints)
        return self._start(port, [sys.executable, "-m", "uvicorn", *options, *arguments], variables)

    def nginx(self, *workers: Server) -> Server:
        (port,) = free_ports(1)
        folder = self._cluster.directory / f"nginx-{port}"
        folder.mkdir()
        servers = " ".join(f"server 127.0.0.1:{each.port};" for each in workers)
        (folder / "nginx.conf").write_text(_NGINX_SETTINGS.format(servers=servers, port=port))
        command = [find_nginx(), "-p", folder, "-c", "nginx.conf", "-e", "error.log"]
        return self._start(port, command, {})

    def _start(self, port: int, command: list, variables: dict[str, str]) -> Server:
        environment = {**self._cluster.environment(), **variables}
        process = self.enter_context(subprocess.Popen(command, cwd=ROOT, env=environment))
        self.callback(process.terminate)
        server = Server(port, process.pid)
        self._cluster.wait_for("a web server", lambda: server.header("/", "server"))
        return server
