"""The configurations in examples/proxies, in front of one live and two dead nodes."""

import contextlib
import json
import os
import re
import shutil
import ssl
import subprocess
from http.client import HTTPSConnection
from pathlib import Path
from random import Random
from urllib.parse import quote

from twisted.internet.threads import deferToThread
from twisted.trial.unittest import SkipTest

from contrib.certificates import Authority
from contrib.cluster import free_ports
from tests.end_to_end.base import SMALL_JOURNAL, ProcessTestCase
from tests.selection import slow
from tests.support.waiting import WAIT_SECONDS
from uring.client import Client, sync
from uring.core.keyspace.limits import KEY_BYTES_MAX, VALUE_BYTES_MAX
from uring.server.embedded import EmbeddedNode

EXAMPLES = Path(__file__).parents[2] / "examples/proxies"
NAME = "uring.example.com"
COOKIE = "user=Åsa".encode()


class ProxyTests:
    """``program`` is also the stem of its configuration file."""

    program: str
    token = None

    async def start(self):
        executable = shutil.which(self.program, path=f"{os.environ['PATH']}:/usr/sbin")
        if executable is None:
            raise SkipTest(f"{self.program} is not installed")
        self.port, node_port, *down = free_ports(4)
        authority = Authority.create(self.directory)
        self.ca = str(authority.path)
        own = authority.issue("node", NAME)
        front = authority.issue("proxy", "127.0.0.1")
        front.write_bytes(front.read_bytes() + front.with_suffix(".key").read_bytes())
        files = f"privateKey={own.with_suffix('.key')}:certKey={own}"
        node = EmbeddedNode(
            *("-e", f"ssl:{node_port}:interface=127.0.0.1:{files}", "-b", SMALL_JOURNAL),
            *("-d", str(self.directory / "data")),
        )
        node.startService()
        self.addCleanup(node.stopService)
        await node.wait_until_ready()

        (configuration,) = EXAMPLES.glob(f"{self.program}.*")
        text = configuration.read_text("utf-8")
        for number, port in enumerate((down[0], node_port, down[1]), 1):
            text = text.replace(f"10.0.0.{number}:8080", f"127.0.0.1:{port}")
        text = re.sub(r":?443 ssl", f"127.0.0.1:{self.port} ssl", text)
        text = text.replace("/etc/uring", str(self.directory))
        proxy = subprocess.Popen([executable, *self.arguments(text)], stderr=subprocess.DEVNULL)
        self.addCleanup(proxy.wait)
        self.addCleanup(proxy.kill)

        def is_ready():
            self.assertIsNone(proxy.poll(), f"{self.program} has refused its configuration")
            with contextlib.suppress(OSError):
                return self.ask("GET", "/readyz")[0].status == 200

        await self.until(lambda: deferToThread(is_ready))

    def connection(self):
        trust = ssl.create_default_context(cafile=self.ca)
        return contextlib.closing(
            HTTPSConnection("127.0.0.1", self.port, context=trust, timeout=WAIT_SECONDS)
        )

    def headers(self, **more):
        """Return the headers of a browser that shows the dashboard."""
        host = f"{NAME}:{self.port}"
        found = {"Host": host, "Origin": f"https://{host}", "Cookie": COOKIE}
        found |= {"Authorization": f"Bearer {self.token}"} if self.token else {}
        return found | {name.replace("_", "-"): value for name, value in more.items()}

    def ask(self, method, path, body=None, **headers):
        with self.connection() as connection:
            connection.request(method, path, body, self.headers(**headers))
            response = connection.getresponse()
            return response, response.read()

    def add_token_as_the_refusal_says(self):
        response, body = self.ask("GET", "/kv/a", Host="localhost", Origin="https://localhost")
        self.assertEqual(response.status, 401)
        command = json.loads(body)["detail"].rpartition(": ")[2]
        return json.loads(subprocess.check_output(f"{command} --silent", shell=True))["token"]

    def check_rest(self):
        largest = Random(0).randbytes(VALUE_BYTES_MAX)
        for key in ("a//b %2F?", "é" * (KEY_BYTES_MAX // 2)):
            path = f"/kv/{quote(key)}"
            self.assertEqual(self.ask("PUT", path, largest)[0].status, 201)
            response, body = self.ask("GET", f"{path}?raw=true", Accept_Encoding="gzip")
            self.assertTrue(body == largest)
            tag = response.headers["ETag"]
            self.assertEqual(self.ask("GET", path, If_None_Match=f"W/{tag}")[0].status, 304)
            self.assertEqual(self.ask("DELETE", path, If_Match=tag)[0].status, 200)
        foreign = self.ask("PUT", "/kv/a", b"1", Origin="https://other.example")
        self.assertEqual(foreign[0].status, 403)

    def check_watch(self):
        with self.connection() as connection:
            connection.request("GET", "/watch?channel=kv", headers=self.headers())
            with connection.getresponse() as events:
                self.assertEqual(events.readline(), b"event: subscribed\n")
                self.ask("PUT", "/kv/news", b"1")
                self.assertTrue(any(b'"news"' in line for line in events))

    def check_dashboard(self):
        response, page = self.ask("GET", "/", Accept="text/html")
        self.assertIn("text/html", response.headers["Content-Type"])
        files = re.findall(r'(?:src|href)="(/?[\w/.-]+\.(?:js|css))"', page.decode())
        self.assertTrue(files)
        for file in files:
            self.assertEqual(self.ask("GET", "/" + file.lstrip("/"))[0].status, 200, file)
        upgrade = self.headers(
            Upgrade="websocket",
            Connection="Upgrade",
            Sec_WebSocket_Key="AAAAAAAAAAAAAAAAAAAAAA==",
            Sec_WebSocket_Version="13",
        )
        with self.connection() as connection:
            connection.request("GET", "/uring", headers=upgrade)
            self.assertEqual(connection.getresponse().status, 101)

    def check_blocking_client(self):
        with sync.Client(f"https://127.0.0.1:{self.port}", ca=self.ca, token=self.token) as client:
            with client.lock("nightly"):
                client.put("config/a", "1")
            self.assertEqual(client.get("config/a"), "1")

    async def check_twisted_client(self):
        async with Client(f"https://127.0.0.1:{self.port}", ca=self.ca, token=self.token) as client:
            revision = await client.put("config/b", "2")
            async with client.watch(prefix="config/", start=revision) as changes:
                self.assertEqual((await anext(changes)).event["Put"]["key"], "config/b")

    @slow
    async def test_everything(self):
        """REST, a watch, the dashboard with its WebSocket, and the clients work."""
        await self.start()
        self.token = await deferToThread(self.add_token_as_the_refusal_says)
        await deferToThread(self.check_rest)
        await deferToThread(self.check_watch)
        await deferToThread(self.check_dashboard)
        await deferToThread(self.check_blocking_client)
        await self.check_twisted_client()


class NginxTests(ProxyTests, ProcessTestCase):
    program = "nginx"

    def arguments(self, text):
        folders = ("client_body", "proxy", "fastcgi", "uwsgi", "scgi")
        paths = "".join(f"{each}_temp_path {self.directory / each};\n" for each in folders)
        file = self.directory / "nginx.conf"
        file.write_text(
            f"daemon off; master_process off; pid {self.directory}/pid; events {{}}\n"
            f"http {{ access_log off; gzip on; gzip_types *;\n{paths}{text} }}"
        )
        return ["-e", "stderr", "-c", str(file)]


class HaproxyTests(ProxyTests, ProcessTestCase):
    program = "haproxy"

    def arguments(self, text):
        file = self.directory / "haproxy.cfg"
        file.write_text(text)
        return ["-db", "-n", "100", "-f", str(file)]
