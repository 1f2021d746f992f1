"""Wheels, git URLs and editable installs, built and installed into environments of their own.

Needs pip to reach a package index, for the build back-end and Twisted; says so where it cannot.
"""

import os
import re
import shutil
import subprocess
import sys
import venv
import zipfile
from pathlib import Path

from twisted.trial.unittest import SkipTest, TestCase

from contrib.cluster import free_ports
from tests.selection import slow
from tests.support.package_index import NO_INDEX
from tests.support.waiting import TEST_SECONDS, WAIT_SECONDS

ROOT = Path(__file__).resolve().parent.parent
PACKED = ("src", "docs", "pyproject.toml", "hatch_build.py", "README.md", "CHANGELOG.md", "LICENSE")


@slow
class InstallTests(TestCase):
    """The ways to install."""

    timeout = TEST_SECONDS

    def setUp(self) -> None:
        self.place = Path(self.mktemp()).absolute()
        self.place.mkdir()
        self.checkout = self.place / "checkout with spaces"
        self.checkout.mkdir()
        for name in PACKED:
            if (ROOT / name).is_dir():
                ignore = shutil.ignore_patterns("__pycache__", "dropin.cache")
                shutil.copytree(ROOT / name, self.checkout / name, ignore=ignore)
            else:
                shutil.copy(ROOT / name, self.checkout / name)
        # As a node that ran from the checkout leaves it: it must not be packed.
        (self.checkout / "src" / "twisted" / "plugins" / "dropin.cache").write_bytes(b"stale")
        self.environment = {
            name: value for name, value in os.environ.items() if name != "PYTHONPATH"
        }

    def pip(self, python: Path | str, *words: str) -> None:
        pip = [sys.executable, "-m", "pip", "--disable-pip-version-check"]
        done = subprocess.run(
            [*pip, "--python", str(python), *words],
            env=self.environment,
            cwd=self.place,
            capture_output=True,
            text=True,
            check=False,
        )
        if done.returncode != 0:
            if any(sign in done.stderr for sign in NO_INDEX):
                raise SkipTest(f"pip cannot fetch packages here: {done.stderr.splitlines()[-1]}")
            self.fail(done.stderr)

    def relative_links(self, wheel: Path) -> list[str]:
        """Return links of the description that lead nowhere in a package index."""
        with zipfile.ZipFile(wheel) as archive:
            (name,) = (each for each in archive.namelist() if each.endswith("/METADATA"))
            description = archive.read(name).decode().partition("\n\n")[2]
        self.assertIn("## Changes", description)
        return [link for link in re.findall(r"\]\(([^)]+)\)", description) if "://" not in link]

    def new_environment(self) -> Path:
        venv.create(self.place / "venv")
        python = self.place / "venv" / "bin" / "python"
        # Only what listing plugins needs: uring itself is installed without its dependencies.
        self.pip(python, "install", "--quiet", "--no-compile", "twisted")
        return python

    def assert_listed(self, python: Path) -> None:
        for name in ("twist", "twistd"):
            done = subprocess.run(
                [str(python.parent / name), "--help"],
                env=self.environment,
                cwd=self.place,
                capture_output=True,
                text=True,
                check=False,
            )
            listed = [line for line in done.stdout.splitlines() if line.split()[:1] == ["uring"]]
            self.assertEqual(len(listed), 1, f"{name}: {done.stdout}{done.stderr}")

    def test_wheel(self) -> None:
        """A wheel holds the plugin and no cache, and both runners list uring from it."""
        wheels = self.place / "wheels"
        self.pip(
            sys.executable, "wheel", "--no-deps", "--quiet", "-w", str(wheels), str(self.checkout)
        )
        (wheel,) = wheels.glob("uring-*.whl")
        names = zipfile.ZipFile(wheel).namelist()
        self.assertIn("twisted/plugins/uring_plugin.py", names)
        self.assertIn("uring/py.typed", names)
        self.assertIn("uring/server/deployment/systemd/uring.service", names)
        pages = {f"uring/{page.relative_to(ROOT)}" for page in ROOT.glob("docs/**/*.md")}
        self.assertEqual({name for name in names if name.startswith("uring/docs/")}, pages)
        self.assertEqual(self.relative_links(wheel), [])
        self.assertEqual([name for name in names if "dropin" in name], [])
        self.assertEqual(
            [name for name in names if name.startswith("twisted/") and "__init__" in name], []
        )
        python = self.new_environment()
        self.pip(python, "install", "--no-deps", "--quiet", str(wheel))
        self.assert_listed(python)

    def test_git_url(self) -> None:
        """An installation from a git URL has all dependencies, and serves without the checkout."""
        author = ("-c", "user.name=test", "-c", "user.email=test@example.invalid")
        for words in (("init",), ("add", "."), (*author, "commit", "-m", "All files")):
            subprocess.run(["git", *words], cwd=self.checkout, capture_output=True, check=True)
        repository = self.checkout.rename(self.place / "repository")
        venv.create(self.place / "venv")
        python = self.place / "venv" / "bin" / "python"
        self.pip(python, "install", "--quiet", "--no-compile", f"git+{repository.as_uri()}")
        shutil.rmtree(repository)
        self.assert_serves(python.with_name("uring"))
        command = [python.with_name("uring"), "docs", "index"]
        self.assertIn(b"# uring", subprocess.check_output(command, env=self.environment))

    def assert_serves(self, uring: Path) -> None:
        port = free_ports(3)[0]
        options = {"cwd": self.place, "env": self.environment, "text": True}
        up = subprocess.Popen([uring, "up", f"--port={port}"], stdout=subprocess.PIPE, **options)
        self.addCleanup(up.communicate, timeout=WAIT_SECONDS)
        self.addCleanup(up.terminate)
        self.assertTrue(any(f"127.0.0.1:{port}" in line for line in up.stdout))
        client = [uring, "--text", f"--timeout={WAIT_SECONDS}", "-e"]
        subprocess.run([*client, f"127.0.0.1:{port}", "put", "a", "1"], check=True, **options)
        found = subprocess.check_output([*client, f"127.0.0.1:{port + 2}", "get", "a"], **options)
        self.assertEqual(found, "1\n")

    def test_editable(self) -> None:
        """An editable install lets both runners list uring."""
        (self.checkout / "src" / "twisted" / "plugins" / "dropin.cache").unlink()
        python = self.new_environment()
        self.pip(python, "install", "--no-deps", "--quiet", "--editable", str(self.checkout))
        self.assert_listed(python)
