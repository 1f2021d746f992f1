"""The files of ``uring init --compose`` and ``--kubernetes``; ``tox -e containers`` runs them."""

import os
import re
import stat
import tomllib
from base64 import b64decode
from operator import methodcaller
from pathlib import Path

import yaml
from click.testing import CliRunner
from cryptography import x509
from twisted.trial.unittest import SynchronousTestCase

from contrib import ROOT
from tests.selection import slow
from tests.support.containerfile import instructions
from uring.cli.exit_codes import FAILED
from uring.cli.init import compose
from uring.cli.main import main
from uring.raft_node.peers.certificate_names import host_names
from uring.server.options import Options

KUBERNETES = ("--kubernetes", "--image=registry.example:5000/uring:1")


class FolderTestCase(SynchronousTestCase):
    def setUp(self):
        self.folder = Path(self.mktemp()).absolute()

    def init(self, *words, code=0):
        result = CliRunner().invoke(main, ["init", f"-d{self.folder}", "--no-settings", *words])
        self.assertIsInstance(result.exception, SystemExit | None)
        self.assertEqual(result.exit_code, code, result.output)
        return result.output

    def names(self, node_id):
        pem = (self.folder / f"node-{node_id}/node.pem").read_bytes()
        return set(host_names(x509.load_pem_x509_certificate(pem)))

    def settings(self, node_id):
        options = Options()
        options.parseOptions(["--config", str(self.folder / f"node-{node_id}/uring.toml")])
        return options.settings

    def mode(self, name):
        return stat.S_IMODE((self.folder / name).stat().st_mode)


class UsageTests(FolderTestCase):
    def test_invalid_options_create_no_folder(self):
        for words in (
            ["--compose", "db1"],
            ["--compose", "--renew"],
            ["--compose", "--nodes=2"],
            ["--compose", "--namespace=a"],
            ["--compose", *KUBERNETES],
            ["--kubernetes"],
            ["--kubernetes", '--image=a"b'],
            [*KUBERNETES, "--namespace=A_"],
            [*KUBERNETES, "--nodes=1"],
            ["db1", "--image=a"],
        ):
            self.init(*words, code=2)
            self.assertFalse(self.folder.exists())

    @slow
    def test_nothing_is_overwritten(self):
        self.init("--compose")
        self.assertIn("will not be overwritten", self.init(*KUBERNETES, code=FAILED))


class ComposeTests(FolderTestCase):
    def project(self):
        return yaml.safe_load((self.folder / "compose.yaml").read_text())

    def endpoints(self, name="admin"):
        return tomllib.loads((self.folder / name / "config.toml").read_text())["endpoints"]

    @slow
    def test_the_project_has_three_nodes_on_consecutive_ports(self):
        self.init("--compose", "--port=7000", "--name=locks")
        services = self.project()["services"]
        self.assertEqual(list(services), ["uring-1", "uring-2", "uring-3"])
        for node_id, (name, service) in enumerate(services.items(), 1):
            self.assertEqual(service["ports"], [f"127.0.0.1:{6999 + node_id}:8080"])
            self.assertEqual(service["build"]["context"], str(ROOT))
            self.assertEqual(service["pull_policy"], "never")
            self.assertEqual(service["networks"]["default"]["aliases"], ["uring", "locks"])
            self.assertLessEqual({name, "uring", "locks", "127.0.0.1"}, self.names(node_id))
            self.assertEqual(self.settings(node_id).advertise, f"{name}:8080")
            self.assertTrue(self.settings(node_id).initial_wait_for_all)
        self.assertEqual(self.endpoints(), [f"https://127.0.0.1:700{n}" for n in range(3)])

    @slow
    def test_only_the_owner_and_the_containers_read_keys(self):
        self.addCleanup(os.umask, os.umask(0o077))
        self.folder.mkdir()
        self.folder.chmod(0o755)
        self.init("--compose")
        modes = [self.mode(each) for each in (".", "node-1", "node-1/node.key", "admin/token")]
        self.assertEqual(modes, [0o700, 0o755, 0o644, 0o600])

    @slow
    def test_backups_are_in_no_volume_of_the_project(self):
        self.init("--compose", "--nodes=1")
        self.init("--add", "uring-2")
        self.assertEqual(list(self.project()["volumes"]), ["data-1", "data-2"])
        for node_id, service in enumerate(self.project()["services"].values(), 1):
            self.assertIn(f"./backups-{node_id}:/backups:z", service["volumes"])
            self.assertEqual(self.mode(f"backups-{node_id}"), 0o777)
            self.assertTrue(self.settings(node_id).initial_check_backups)
        self.assertTrue(self.settings(1).initial_from_clock)

    @slow
    def test_added_node_keeps_changes(self):
        self.init("--compose", "--nodes=1", "--port=7000")
        file = self.folder / "compose.yaml"
        file.write_text(file.read_text().replace("unless-stopped", "always"))
        self.init("--add", "10.0.0.2", code=FAILED)
        self.assertIn("up --detach uring-2", self.init("--add", "uring-2", "--client=app"))
        added = self.project()["services"]["uring-2"]
        self.assertEqual((added["restart"], added["ports"]), ("always", ["127.0.0.1:7001:8080"]))
        self.assertLessEqual({"data-1", "data-2"}, self.project()["volumes"].keys())
        self.assertIn("uring", self.names(2))
        self.assertEqual(self.mode("node-2/node.key"), 0o644)
        for name in ("admin", "client-app"):
            self.assertEqual(self.endpoints(name), [f"https://127.0.0.1:700{n}" for n in range(2)])

    def edit(self, change):
        """Write a project of one node, and edit its file.  Return the file."""
        self.setUp()
        self.init("--compose", "--nodes=1", "--port=7000")
        file = self.folder / "compose.yaml"
        before = file.read_text()
        self.assertNotEqual(change(before), before)
        file.write_text(change(before), newline="")
        return file

    @slow
    def test_node_is_added_to_an_edited_file(self):
        networks, ports = "networks:\n  default:\n    name: shared\n", '["127.0.0.1:7000:8080"]'
        app = 'services:\n  app:\n    image: app\n    ports: !override ["0.0.0.0:80:8080"]\n'
        for change in (
            lambda text: text.replace("\nvolumes:", f"\n# Ours.\n{networks}\nvolumes:"),
            lambda text: text + networks.rstrip(),
            lambda text: text.replace("\nvolumes:", "\n'volumes':  # keep these"),
            lambda text: "volumes:\n  data-1:\n" + text.partition("\nvolumes:")[0],
            lambda text: text.partition("\nvolumes:")[0],
            lambda text: text.partition("\n")[2],
            lambda text: re.sub(r"(?m)^ +", r"\g<0>\g<0>", text),
            lambda text: f"---\n{text}...\n".replace("\n", "\r\n"),
            lambda text: text.replace("services:\n", app),
            lambda text: text.replace(ports, "\n      - 7000:8080/tcp"),
            lambda text: text.replace(ports, "[{target: 8080, published: 7000}]"),
            lambda text: text.replace(":7000:", ":${PORT:-7000}:"),
        ):
            file = self.edit(change)
            before = file.read_bytes().splitlines()
            self.init("--add", "uring-2")
            project = yaml.load(file.read_text(), yaml.BaseLoader)
            self.assertEqual(project["services"]["uring-2"]["ports"], ["127.0.0.1:7001:8080"])
            self.assertLessEqual({"data-2"}, project["volumes"].keys())
            after = iter(file.read_bytes().splitlines())
            self.assertTrue(all(line in after for line in before))
            self.assertIn(file.read_bytes().count(b"\r"), (0, file.read_bytes().count(b"\n")))

    @slow
    def test_file_that_cannot_take_the_node_is_unchanged(self):
        for old, new, reason in (
            ("services:\n", "services:\n  uring-2: {image: a}\n", "already has uring-2"),
            ("  data-1:\n", "  data-1:\n  data-2:\n", "already has data-2"),
            ("\n  data-1:", " {data-1: }", "without braces"),
            ("node\n", "common\n", "anchor &node"),
            ("  read_only", "\tread_only", "line 10: invalid YAML"),
        ):
            file = self.edit(methodcaller("replace", old, new))
            before = file.read_bytes()
            self.assertIn(reason, self.init("--add", "uring-2", code=FAILED))
            self.assertEqual(file.read_bytes(), before)
            self.assertFalse((self.folder / "node-2").exists())
            self.init("--renew")

    def test_renamed_file_is_found(self):
        self.init("--compose", "--nodes=1")
        file = (self.folder / "compose.yaml").rename(self.folder / "docker-compose.yml")
        self.assertIn(f"-f {file} up", self.init("--add", "uring-2"))
        self.assertIn("uring-2", yaml.safe_load(file.read_text())["services"])

    @slow
    def test_without_a_checkout(self):
        self.patch(compose, "_possible_checkouts", list)
        self.assertIn("--image", self.init("--compose", code=FAILED))
        self.assertFalse(self.folder.exists())
        self.init("--compose", "--image=mine:1")
        service = self.project()["services"]["uring-1"]
        self.assertEqual((service["image"], service.get("build")), ("mine:1", None))

    def test_development_stays_on_loopback(self):
        (service,) = yaml.safe_load((ROOT / "compose.yaml").read_text())["services"].values()
        self.assertEqual(service["ports"], ["127.0.0.1:8080:8080"])

    def test_build_sees_what_it_copies(self):
        rules = (ROOT / ".dockerignore").read_text().splitlines()
        self.assertIn("*", rules)
        for keyword, rest in instructions():
            if keyword == "COPY" and "--from" not in rest:
                self.assertLessEqual({f"!{each}" for each in rest.split()[:-1]}, set(rules))


class KubernetesTests(FolderTestCase):
    def objects(self):
        files = sorted((self.folder / "kubernetes").iterdir())
        found = [each for file in files for each in yaml.safe_load_all(file.read_text())]
        return {(each["kind"], each["metadata"]["name"]): each for each in found}

    def assert_mounts_the_folders(self):
        objects = self.objects()
        (volume,) = objects["StatefulSet", "uring"]["spec"]["template"]["spec"]["volumes"]
        data = objects["Secret", volume["secret"]["secretName"]]["data"]
        self.assertEqual(
            {self.folder / x["path"]: b64decode(data[x["key"]]) for x in volume["secret"]["items"]},
            {file: file.read_bytes() for file in self.folder.glob("node-*/*")},
        )

    @slow
    def test_the_manifests_match_the_settings_and_certificates(self):
        self.init(*KUBERNETES)
        objects = self.objects()
        self.assertTrue(objects["Service", "uring-nodes"]["spec"]["publishNotReadyAddresses"])
        spec = objects["StatefulSet", "uring"]["spec"]
        self.assertEqual(spec["podManagementPolicy"], "Parallel")
        (container,) = spec["template"]["spec"]["containers"]
        self.assertEqual(container["image"], "registry.example:5000/uring:1")
        for ordinal in range(spec["ordinals"]["start"], 4):
            host = f"uring-{ordinal}.{spec['serviceName']}.uring.svc"
            self.assertEqual(self.settings(ordinal).advertise, f"{host}:8080")
            self.assertTrue(self.settings(ordinal).initial_wait_for_all)
            self.assertLessEqual({host, "uring.uring.svc"}, self.names(ordinal))
        authority = objects["ConfigMap", "uring-ca"]["data"]["ca.pem"]
        self.assertEqual(authority, (self.folder / "admin/ca.pem").read_text())
        self.assertEqual(self.mode("kubernetes/secrets.yaml"), 0o600)
        self.assert_mounts_the_folders()

    @slow
    def test_only_evictions_stop_pods_and_no_machine_gets_two(self):
        self.init(*KUBERNETES)
        spec = self.objects()["StatefulSet", "uring"]["spec"]
        self.assertEqual(spec["updateStrategy"], {"type": "OnDelete"})
        rules = spec["template"]["spec"]["affinity"]["podAntiAffinity"]
        self.assertEqual(
            rules["requiredDuringSchedulingIgnoredDuringExecution"],
            [{"topologyKey": "kubernetes.io/hostname", "labelSelector": spec["selector"]}],
        )

    def test_deleting_the_manifests_keeps_the_volumes(self):
        first, _ = re.findall(r"kubectl apply -f (.*)", self.init(*KUBERNETES))
        self.assertEqual(yaml.safe_load(Path(first).read_text())["kind"], "Namespace")
        self.assertEqual(yaml.safe_load((self.folder / "restore.yaml").read_text())["kind"], "Pod")
        kinds = {kind for kind, _ in self.objects()}
        self.assertEqual(kinds & {"Namespace", "PersistentVolumeClaim"}, set())

    @slow
    def test_secret_follows_the_folders(self):
        self.init(*KUBERNETES, "--namespace=123")
        for option in ("--renew", "--require-certificates"):
            self.assertIn("secrets.yaml", self.init(option))
            self.assert_mounts_the_folders()
        self.assertEqual({x["metadata"]["namespace"] for x in self.objects().values()}, {"123"})

    def test_no_further_node(self):
        self.init(*KUBERNETES)
        self.init("--add", "uring-4", code=FAILED)
        self.assertFalse((self.folder / "node-4").exists())
