"""The files that ``uring init`` writes, and what it refuses."""

import os
import re
import shlex
import shutil
import stat
import subprocess
import tomllib
from datetime import timedelta
from pathlib import Path

from click.testing import CliRunner
from cryptography import x509
from cryptography.x509.oid import ExtendedKeyUsageOID
from twisted.internet.testing import MemoryReactorClock
from twisted.trial.unittest import SkipTest, SynchronousTestCase

from tests.selection import slow
from uring.cli.init.addresses import Address
from uring.cli.main import main
from uring.raft_node.peers.certificate_names import client_name, host_names
from uring.server.certificate_checks import objections
from uring.server.options import Options
from uring.server.security import secure


class AddressTests(SynchronousTestCase):
    def test_addresses_are_normalized(self):
        for text, expected in {
            "DB1.Example.": "db1.example:8080",
            "https://db1:9/": "db1:9",
            "2001:DB8::1": "[2001:db8::1]:8080",
            "[::1]:9": "[::1]:9",
            "1_Shop_uring-.x": "1_shop_uring-.x:8080",
            "bücher.example": "xn--bcher-kva.example:8080",
        }.items():
            self.assertEqual(str(Address.parse(text)), expected)

    def test_invalid_addresses_are_rejected(self):
        wrong = 'a:0 a:65536 a:b a..b a"b a,b 0.0.0.0 :: 10.0.0.256 node-2.uring ssl http://a *.a'
        for text in ("", *wrong.split()):
            self.assertRaises(ValueError, Address.parse, text)


class InitTests(SynchronousTestCase):
    def setUp(self):
        self.home = Path(self.mktemp()).absolute()
        self.folder = self.home / "cluster"
        self.settings = self.home / "settings" / "uring"

    def init(self, *words, code=0, **more):
        variables = {"XDG_CONFIG_HOME": str(self.settings.parent), "URING_SETTINGS": None}
        result = CliRunner().invoke(
            main, ["init", f"-d{self.folder}", *words], env=variables | more
        )
        self.assertIsInstance(result.exception, SystemExit | None)
        self.assertEqual(result.exit_code, code, result.output)
        return result.output

    def contents(self):
        return {each: each.read_bytes() for each in self.home.rglob("*") if each.is_file()}

    def certificate(self, node_id):
        pem = (self.folder / f"node-{node_id}" / "node.pem").read_bytes()
        return x509.load_pem_x509_certificate(pem)

    def options(self, node_id):
        options = Options()
        options.parseOptions(["--config", str(self.folder / f"node-{node_id}" / "uring.toml")])
        return options.settings

    @slow
    def test_git_ignores_the_secrets(self):
        """Also in the settings, and in the folder of an earlier release once it is used again."""

        def visible():
            words = ["git", "-C", self.home, "ls-files", "--others", "--exclude-standard"]
            found = subprocess.run(words, capture_output=True, text=True, check=True).stdout
            return [each for each in found.split() if each.endswith((".key", "/token"))]

        self.init("a", "b", "c")
        subprocess.run(["git", "init", "--quiet", self.home], check=True)
        self.assertEqual(visible(), [])
        for words in (["--add", "d"], ["--renew"]):
            (self.folder / ".gitignore").unlink()
            self.assertIn("cluster/admin/token", visible())
            self.init(*words)
            self.assertEqual(visible(), [])

    @slow
    def test_nodes_accept_their_files(self):
        self.init("db1.example", "10.0.0.2:9000", "2001:db8::3")
        self.init("--add", "db4")
        for node_id in (1, 2, 3, 4):
            settings = self.options(node_id)
            self.assertEqual(objections(settings, secure(settings, MemoryReactorClock())), [])
            self.assertEqual(len(settings.peers), 3 if node_id == 4 else 2)

    def test_permissions(self):
        """Secrets are private, and the user of a node can read the rest, whatever the umask is."""
        self.addCleanup(os.umask, os.umask(0o077))
        self.init("a", "b", "c")
        secret = (self.folder / "admin" / "token").read_bytes().strip().partition(b".")[2]
        for path, content in self.contents().items():
            is_secret = b"PRIVATE KEY" in content or secret in content
            self.assertEqual(stat.S_IMODE(path.stat().st_mode), 0o600 if is_secret else 0o644, path)
            self.assertFalse(secret in content and "node-" in path.parent.name)
        self.assertEqual(stat.S_IMODE(self.folder.stat().st_mode), 0o700)
        self.assertEqual(stat.S_IMODE((self.folder / "node-1").stat().st_mode), 0o755)

    def test_a_lost_settings_file_is_no_obstacle(self):
        self.init("a", URING_SETTINGS=str(self.folder / "admin" / "config.toml"))
        self.assertTrue((self.folder / "admin" / "config.toml").exists())

    @slow
    def test_nothing_is_overwritten(self):
        self.init("a", "b", "c")
        before = self.contents()
        self.init("d", "e", "f", code=6)
        self.init("--add", "a", code=6)
        self.init("--add", "d", "--id=2", code=6)
        self.assertEqual(self.contents(), before)
        self.folder = self.home / "second"
        self.assertIn("export URING_SETTINGS=", self.init("d", "e", "f"))
        self.assertEqual(self.contents() | before, self.contents())

    def test_errors_leave_nothing(self):
        self.init("a", "a", "b", code=6)
        self.init("a", "localhost", code=6)
        self.assertIn("--dir", self.init("--renew", code=6))
        self.init("--renew", "a", code=2)
        self.assertFalse(self.home.exists())

    def test_renewal(self):
        """Only the certificates change.  They keep their names and their keys."""
        self.init("10.0.0.1", "10.0.0.2", "--name=lb", "--valid-for=1h", "--no-settings")
        self.assertFalse(self.settings.exists())
        before, old = self.contents(), self.certificate(2)
        self.init("--renew", "--name=other")
        changed = [path.name for path, text in self.contents().items() if before[path] != text]
        self.assertEqual(changed, ["node.pem"] * 2)
        new = self.certificate(2)
        self.assertEqual(host_names(new), ["node-2.uring", "10.0.0.2", "lb", "other"])
        self.assertEqual(new.public_key(), old.public_key())
        self.assertGreater(new.not_valid_after_utc - old.not_valid_after_utc, timedelta(days=364))

    def test_renewal_of_a_foreign_certificate(self):
        self.init("a", "b")
        first, self.folder = self.folder, self.home / "second"
        self.init("a", "b")
        shutil.copy(first / "node-2" / "node.pem", self.folder / "node-2")
        before = self.contents()
        self.assertIn("node-2/node.pem: it was not issued by", self.init("--renew", code=6))
        self.assertEqual(self.contents(), before)

    def test_added_nodes_inherit_the_shared_names(self):
        self.init("db1", "--name=shop_uring", "--name=10.0.0.9")
        self.init("--add", "10.0.0.2", "--name=only-two")
        self.init("--add", "db3")
        shared = ["shop_uring", "10.0.0.9"]
        self.assertEqual(
            host_names(self.certificate(2)), ["node-2.uring", "10.0.0.2", *shared, "only-two"]
        )
        self.assertEqual(
            host_names(self.certificate(3)),
            ["node-3.uring", "db3", "localhost", "127.0.0.1", *shared],
        )

    def test_single_node_learns_of_added_ones(self):
        """It would otherwise found a second cluster on an empty disk."""
        self.init("db1")
        self.assertIn("node-1/uring.toml", self.init("--add", "db2"))
        self.init("--add", "db3")
        self.assertEqual(self.options(1).peers, ("db2:8080", "db3:8080"))

    @slow
    def test_settings_gain_the_added_node(self):
        """The rest of the user's file stays, and so do the settings for another cluster."""
        self.init("a", "b", "c", "--client=app")
        own = self.settings / "config.toml"
        text = own.read_text().replace('["https://a:8080", ', '[\n  "https://[::2]:1",  # x]\n')
        own.write_text(text + "timeout = 3  # mine\n")
        self.init("--add", "d")
        for file in (own, *self.folder.glob("*/config.toml")):
            endpoints = tomllib.loads(file.read_text())["endpoints"]
            self.assertEqual(endpoints[1:], [f"https://{each}:8080" for each in "bcd"])
        before = own.read_text()
        self.assertIn("timeout = 3  # mine\n", before)
        self.init("--add", "e", "--no-settings")
        self.folder = self.home / "second"
        self.init("x")
        self.init("--add", "y")
        self.assertEqual(own.read_text(), before)

    def test_client_certificates_are_issued_required_and_renewed(self):
        self.init("a")
        self.assertIn("--require-certificates", self.init("--client=app", "--valid-for=1h"))
        self.assertIsNone(self.options(1).client_ca)
        self.init("--require-certificates", "--valid-for=1h")
        self.init("--add", "b")
        for node_id in (1, 2):
            self.assertTrue(self.options(node_id).client_ca.endswith(f"node-{node_id}/ca.pem"))
        self.assertIn("cert", tomllib.loads((self.settings / "config.toml").read_text()))
        self.init("--renew", "--name=lb")
        for folder, name in {
            self.folder / "client-app": "app",
            self.settings: "uring admin",
        }.items():
            certificate = x509.load_pem_x509_certificate((folder / "client.pem").read_bytes())
            self.assertEqual((client_name(certificate), host_names(certificate)), (name, []))
            usages = certificate.extensions.get_extension_for_class(x509.ExtendedKeyUsage).value
            self.assertEqual(list(usages), [ExtendedKeyUsageOID.CLIENT_AUTH])
            lifetime = certificate.not_valid_after_utc - certificate.not_valid_before_utc
            self.assertGreater(lifetime, timedelta(days=364))
            self.assertEqual(stat.S_IMODE((folder / "client.key").stat().st_mode), 0o600)

    def test_an_invalid_or_duplicate_client_name_changes_nothing(self):
        self.init("--client=app", code=6)
        self.init("a", "--client=app")
        before = self.contents()
        self.init("--client=other", "--client=app", code=6)
        for name in ("", "../x", "Node-1.uring", "x" * 65):
            self.init(f"--client={name}", code=2)
        self.assertEqual(self.contents(), before)

    def test_copy_with_a_strict_umask(self):
        words = shlex.split(re.search(r"cp -rT .*", self.init("a"))[0])
        copy = self.home / "etc"
        subprocess.run([*words[:-1], copy], check=True, umask=0o077)
        closed = [each.name for each in (copy, *copy.iterdir()) if not each.stat().st_mode & 0o004]
        self.assertEqual(closed, ["node.key"])

    def test_twist_is_not_on_the_path(self):
        """As after ``uv tool install``."""
        line = re.search(r".* uring --config .*", self.init("a", PATH=str(self.home)))[0]
        self.assertTrue(os.access(shlex.split(line)[0], os.X_OK), line)

    @slow
    def test_the_systemd_unit_is_valid_and_loads_the_key_as_a_credential(self):
        self.init("a")
        unit = self.folder / "node-1" / "uring.service"
        text = unit.read_text()
        self.assertIn("\nLoadCredential=node.key:", text)
        self.assertIn("--peer-key ${CREDENTIALS_DIRECTORY}/node.key\n", text)
        self.assertNotIn("SupplementaryGroups", text)
        if shutil.which("systemd-analyze") is None:
            raise SkipTest("systemd-analyze is not installed")
        unit.write_text(text.replace("/opt/uring/bin/twist", "/bin/true"))
        done = subprocess.run(["systemd-analyze", "verify", unit], capture_output=True, text=True)
        self.assertEqual(done.returncode, 0, done.stderr)
        self.assertNotIn(str(unit), done.stderr)
