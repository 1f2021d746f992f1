"""The package uring-client, built and installed into an environment of its own.

Needs pip to reach a package index.
"""

import tomllib
import zipfile
from pathlib import Path

from twisted.internet.threads import deferToThread
from twisted.trial.unittest import SkipTest, SynchronousTestCase, TestCase

from contrib import ROOT
from tests.client_wheel.installation import PROJECT, installed, pip, run, wheel
from tests.selection import slow
from tests.support.waiting import TEST_SECONDS, WAIT_SECONDS
from uring.testing import start_node

PROGRAM = Path(__file__).parent / "program.py"
FOR_SCHEDULES = ("cronsim", "tzdata")


def dependencies(project, kind="dependencies"):
    return tomllib.loads((project / "pyproject.toml").read_text())["project"][kind]


def files(project):
    with zipfile.ZipFile(wheel(project)) as archive:
        return {name: archive.read(name) for name in archive.namelist() if "dist-info" not in name}


class DependencyTests(SynchronousTestCase):
    def test_few_and_common_with_the_whole_project(self):
        needed = dependencies(PROJECT)
        self.assertEqual(set(needed) - set(dependencies(ROOT)), set())
        others = [each for each in needed if not each.startswith(FOR_SCHEDULES)]
        self.assertLessEqual(len(others), 4)
        self.assertEqual([each for each in dependencies(ROOT) if "uring" in each], [])

    def test_extras_for_applications_are_the_same_in_both_packages(self):
        whole = dependencies(ROOT, "optional-dependencies")
        for_developers = {"bench", "contrib", "dev", "docs", "examples", "lint", "test", "types"}
        expected = {name: whole[name] for name in whole.keys() - for_developers}
        self.assertEqual(dependencies(PROJECT, "optional-dependencies"), expected)


@slow
class WheelTests(TestCase):
    timeout = TEST_SECONDS

    def test_files_are_those_of_the_whole_project(self):
        """Therefore, it does no harm to install both."""
        small, whole = files(PROJECT), files(ROOT)
        self.assertEqual([name for name in small if small[name] != whole.get(name)], [])
        packages = ("client", "core/rate_limits", "core/recipes", "integrations")
        packages += ("utils/inputs", "utils/runtime")
        packages += ("utils/system",)
        packages = tuple(f"uring/{name}/" for name in packages)
        beside = {name for name in small if not name.startswith(packages)}
        shared = ("__init__.py", "database.py", "errors.py", "py.typed")
        shared += ("core/__init__.py", "utils/__init__.py", "utils/backoff.py", "utils/batching.py")
        self.assertEqual(beside, {f"uring/{name}" for name in shared})

    def test_no_compiler_on_macos_and_windows(self):
        installed()  # is skipped without an index, while a missing wheel must fail
        for platform in ("macosx_14_0_arm64", "win_amd64"):
            options = (
                f"--platform={platform}",
                "--only-binary=:all:",
                f"--dest={Path(self.mktemp()).absolute()}",
            )
            try:
                pip("download", *options, wheel(PROJECT))
            except SkipTest as problem:
                self.fail(problem)

    def test_a_router_can_be_built_without_a_web_framework(self):
        program = (
            "from uring.integrations.asgi import Router\n"
            "async def app(scope, receive, send): pass\n"
            "print(type(Router(app, 'chats', key='/chats/{key}')).__name__)"
        )
        self.assertEqual(run(installed(), "-I", "-c", program), "Router\n")

    async def use(self, platform):
        python = installed()
        node = await start_node()
        self.addCleanup(node.stop)
        output = await deferToThread(
            run, python, "-I", PROGRAM, platform, node.endpoint, str(WAIT_SECONDS)
        )
        self.assertEqual(output, "done\n")

    def test_the_wheel_works_on_linux(self):
        return self.use("linux")

    def test_the_wheel_works_on_simulated_macos(self):
        return self.use("darwin")

    def test_the_wheel_works_on_simulated_windows(self):
        return self.use("win32")
