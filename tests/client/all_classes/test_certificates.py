"""Certificates of clients, against a node with --client-ca."""

import http.client
import json
import os
import shutil
import ssl
import subprocess
import sys

from contrib.certificates import Authority
from contrib.cluster import free_ports
from tests.client.all_classes.base import BlockingTestCase, for_all_classes
from tests.client.all_classes.flavours import FLAVOURS
from tests.selection import slow
from tests.support.waiting import WAIT_SECONDS
from uring.client.errors import CertificateRefused, WrongCertificate
from uring.errors import Conflict, Forbidden, Unauthorized
from uring.utils.runtime.tls_contexts import authorities


class CertificateTestCase(BlockingTestCase):
    """The certificates of the node and of its clients are from an intermediate authority."""

    async def start_node(self):
        root = Authority.create(self.directory / "authority")
        self.ca, self.authority = str(root.path), root.intermediate("team")
        own = self.authority.issue("node", "localhost", "db.example")
        self.port, self.http, self.etcd = free_ports(3)
        files = f"interface=127.0.0.1:privateKey={own.with_suffix('.key')}:certKey={own}"
        options = [f"--client-ca={self.ca}", f"--endpoint=ssl:{self.port}:{files}"]
        options += [f"--http=ssl:{self.http}:{files}", f"--etcd=ssl:{self.etcd}:{files}"]
        self.server(1, self.port, [], bootstrap=True, options=options).start()
        return f"https://localhost:{self.port}"

    def prepare(self):
        self.client = self.new_client(**self.files("ops"))
        self.client.put("k", "v")

    def files(self, name, authority=None, days=365):
        path = (authority or self.authority).issue(name, days=days)
        return {"ca": self.ca, "cert": str(path), "key": str(path.with_suffix(".key"))}


@for_all_classes(base=CertificateTestCase)
class ClientCertificateTests:
    @slow
    def test_handshakes_and_roles(self):
        team = self.directory / "team.pem"
        team.write_bytes(self.authority.pair.certificate_pem)
        without_root = self.new_client(**self.files("ops") | {"ca": str(team)})
        self.assertEqual(without_root.get("k"), "v")

        other = Authority.create(self.directory / "other")
        for files in ({"ca": self.ca}, self.files("ops", other), self.files("old", days=-1)):
            refused = self.new_client(**files)
            self.assertRaises(CertificateRefused, refused.put, "k", "w")
            self.assertRaises(CertificateRefused, refused.add_token, "admin")  # by REST
        by_address = self.new_client(f"https://127.0.0.1:{self.port}", **self.files("app"))
        error = self.assertRaises(WrongCertificate, by_address.get, "k")
        self.assertIn("localhost, db.example", str(error))

        self.assertRaises(Conflict, self.client.add_token, "admin", "typo", certificate=True)
        self.assertNotIn("token", self.client.add_token("admin", "ops", certificate=True))
        files = self.files("app")
        self.assertRaises(Unauthorized, self.new_client(**files).get, "k")
        role = self.client.add_token("write", "app", ["app/"], certificate=True)
        self.assertRaises(Conflict, self.client.add_token, "read", "app", certificate=True)
        app = self.new_client(**files)
        app.put("app/k", "v")
        self.assertRaises(Forbidden, app.get, "k")

        reader = self.new_client(**files, token=self.client.add_token("read")["token"])
        self.assertEqual(reader.get("k"), "v")
        self.assertRaises(Forbidden, reader.put, "app/k", "w")
        for text in (f"{role['id']}.", role["id"], "app"):
            self.assertRaises(Unauthorized, self.new_client(**files, token=text).get, "app/k")

        with app.watch(prefix="app/") as watch:
            self.client.remove_token(role["id"])
            self.assertRaises(Unauthorized, list, watch)
        self.assertRaises(Unauthorized, app.put, "app/k", "w")

        renewed = self.new_client(**self.files("ops", days=-1))
        self.assertRaises(CertificateRefused, renewed.get, "k")
        self.files("ops")
        self.assertEqual(renewed.get("k"), "v")


@slow
class OtherProgramsTests(CertificateTestCase):
    make_flavour = FLAVOURS[0]

    def ask(self, port, path, files=None, body=None):
        context = authorities(self.ca, files and (files["cert"], files["key"]))
        context.verify_flags |= ssl.VERIFY_X509_STRICT
        connection = http.client.HTTPSConnection("localhost", port, context=context)
        self.stack.callback(connection.close)
        connection.request("GET" if body is None else "POST", path, body and json.dumps(body))
        return connection.getresponse().status

    def run_program(self, *words, **variables):
        environment = {**os.environ, **variables}
        return subprocess.run(
            words, capture_output=True, text=True, env=environment, timeout=WAIT_SECONDS
        )

    async def test_ports_and_commands(self):
        await self.run_blocking(type(self).check_ports_and_commands)

    def check_ports_and_commands(self):
        ops, app = self.files("ops"), self.files("app")
        paths = ("/livez", "/readyz", "/kv/k", "/status", "/uring")
        self.assertEqual([self.ask(self.http, path) for path in paths], [200, 200, 403, 403, 403])
        self.assertEqual(self.ask(self.http, "/kv/k", app), 200)
        self.assertRaises(OSError, self.ask, self.etcd, "/health")

        uring = (sys.executable, "-m", "uring", "-e", self.node, "--ca", self.ca, "--text")
        self.assertIn("--cert FILE", self.run_program(*uring, "put", "k", "w").stderr)
        add = ("token", "add", "ops", "--role=admin", "--certificate")
        done = self.run_program(*uring, *add, "--cert", ops["cert"], "--key", ops["key"])
        self.assertEqual(done.returncode, 0, done.stderr)
        done = self.run_program(*uring, "get", "k", URING_CERT=ops["cert"], URING_KEY=ops["key"])
        self.assertEqual(done.stdout.strip(), "v")

        self.assertEqual(self.ask(self.port, "/kv/k", ops), 200)
        self.assertEqual(self.ask(self.port, "/kv/k", app), 401)
        self.assertEqual(self.ask(self.etcd, "/v3/kv/range", ops, {"key": "aw=="}), 200)
        self.assertEqual(self.ask(self.etcd, "/v3/kv/range", app, {"key": "aw=="}), 400)
        if etcdctl := shutil.which("etcdctl"):
            get = (etcdctl, f"--endpoints=https://localhost:{self.etcd}", f"--cacert={self.ca}")
            for files, output in ((ops, "k\nv\n"), (app, "")):
                done = self.run_program(
                    *get, f"--cert={files['cert']}", f"--key={files['key']}", "get", "k"
                )
                self.assertEqual(done.stdout, output, done.stderr)

        # The witness ends the lease of a killed process, with the certificate of that process.
        program = (
            "import os, sys; from uring.client.sync import Client\n"
            "with Client(sys.argv[1]).lock('jobs', ttl=600, witness=True):\n"
            "    print('held', flush=True); os._exit(0)"
        )
        variables = {f"URING_{name.upper()}": path for name, path in ops.items()}
        done = self.run_program(sys.executable, "-c", program, self.node, **variables)
        self.assertEqual(done.stdout, "held\n", done.stderr)
        self.client = self.new_client(**ops)
        self.wait_until(lambda: not self.keys("jobs"))
