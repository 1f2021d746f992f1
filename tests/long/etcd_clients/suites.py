"""The test suites of python-etcd3 and aetcd, which a checkout of each provides.

``PYTHON_ETCD3`` and ``AETCD`` are the directories of the checkouts.  They need pytest,
pytest-timeout, hypothesis, and the other packages that their tests import.
"""

import os
import re
import shutil
import subprocess
import sys
from pathlib import Path

from tests.long.etcd_clients import RUNNING
from tests.support.etcd import Server
from tests.support.programs import find

SUITES = {"PYTHON_ETCD3": "tests", "AETCD": "tests/integration"}
_CONFTEST = """
from hypothesis import settings

settings.register_profile("short", max_examples=5, deadline=None)
settings.load_profile("short")
"""
_FAILED = re.compile(r"^(?:FAILED|ERROR) \S+::(\S+)", re.MULTILINE)


def run(source: str, tests: str, server: Server, directory: Path) -> tuple[set[str], str]:
    """Run a suite.  Return the tests that failed, and the last line of the output."""
    copy = shutil.copytree(source, directory / "suite")
    for path in copy.rglob("*.py"):
        text = path.read_text()
        if "2379" in text:
            path.write_text(text.replace("2379", str(server.port)))
    (copy / "conftest.py").write_text(_CONFTEST)
    environment = {
        **os.environ,
        "PYTHONPATH": str(copy),
        "PYTHON_ETCD_HTTP_URL": f"http://{server.endpoint}",
        "TEST_ETCD_HTTP_URL": f"http://{server.endpoint}",
        "TEST_ETCD_VERSION": "v3.5.0",
        "PATH": f"{Path(find('etcdctl')).parent}:{os.environ['PATH']}",
    }
    python = os.environ.get("SUITES_PYTHON", sys.executable)
    command = [python, "-m", "pytest", "-v", "-rfE", "--tb=short", "--timeout=60", tests]
    path = directory / "pytest.log"
    with path.open("w") as log:
        subprocess.run(command, cwd=copy, env=environment, stdout=log, stderr=log)
    output = path.read_text()
    return set(_FAILED.findall(output)), output.strip().rpartition("\n")[2]


def check(directory: Path) -> int:
    """Print the tests that pass with etcd and fail with uring, and return their number."""
    different = 0
    for name, tests in SUITES.items():
        failed = {}
        for kind in ("etcd", "uring"):
            place = directory / f"{name}-{kind}"
            with RUNNING[kind](place, 1) as (server,):
                failed[kind], summary = run(os.environ[name], tests, server, place)
            print(f"{name} with {kind}: {summary}", flush=True)
        only = sorted(failed["uring"] - failed["etcd"])
        different += len(only)
        print(*(f"  fails only with uring: {test}" for test in only), sep="\n")
    return different
