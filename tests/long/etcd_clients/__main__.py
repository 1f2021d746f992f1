"""``tox -e etcd-clients``, or ``tox -e etcd-clients -- etcdctl patroni``."""

from __future__ import annotations

import sys
import tempfile
from importlib import import_module
from pathlib import Path

CHECKS = ("copying", "etcdctl", "kubernetes", "patroni", "suites")


def main() -> int:
    failures = 0
    for name in sys.argv[1:] or CHECKS:
        directory = Path(tempfile.mkdtemp(prefix=f"uring-{name}-"))
        print(f"== {name} (logs: {directory})", flush=True)
        check = import_module(f"tests.long.etcd_clients.{name}").check
        failures += bool(check(directory))
    return failures


if __name__ == "__main__":
    sys.exit(main())
