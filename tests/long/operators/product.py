"""A copy of uring that reports within seconds what otherwise takes it minutes."""

import compileall
import re
import shutil
import sys
from pathlib import Path
from typing import NamedTuple

from contrib import ROOT, SOURCE
from tests.support.older_release import older_source
from tests.support.shared_folders import built_once

WAITS = {
    "client/*/backups/**/*.py": {
        "COMPARISON_SECONDS": 5,
        "RENEWAL_DELAY_SECONDS": 2,
        "DATABASE_BYTES_MIN": 0,
        "CHUNK_BYTES": 1 << 16,
        "CHUNKS_PER_PATCH": 1,
        "SILENT_SECONDS": 3,
        "PROGRESS_SECONDS": 1,
        "BEHIND_SECONDS": 4,
        "START_SECONDS": 4,
    },
    "client/problems.py": {"LINGER_SECONDS": 1},
    "cli/**/*orders/waiting.py": {"RETRY_SECONDS": 3},
    "core/recipes/worker_reports.py": {"REPORT_SECONDS": 1, "OVERDUE_SECONDS_MIN": 6},
    "raft_node/backup/schedule.py": {
        "RETRY_SECONDS": 1,
        "FIRST_SECONDS": 1,
        "GRACE_SECONDS": 6,
        "RESCAN_SECONDS": 1,
    },
}
"""Nothing else differs from the source.  The sizes give every database a mirror, and patches."""


class Product(NamedTuple):
    folder: Path

    def variables(self, path):
        return {"PYTHONPATH": f"{self.folder}:{ROOT}", "PATH": f"{self.folder / 'bin'}:{path}"}


def product_of(is_release=False):
    def build(folder):
        source = older_source() if is_release else SOURCE
        shutil.copytree(source, folder, dirs_exist_ok=True, ignore=shutil.ignore_patterns("*.pyc"))
        for pattern, waits in WAITS.items():
            _shorten(list((folder / "uring").glob(pattern)), waits, is_exact=not is_release)
        compileall.compile_dir(folder, quiet=1)
        (folder / "bin").mkdir()
        (folder / "bin/uring").write_text(f'#!/bin/sh\nexec {sys.executable} -m uring "$@"\n')
        (folder / "bin/uring").chmod(0o755)

    return Product(built_once("operators-release" if is_release else "operators-checkout", build))


def _shorten(paths, waits, is_exact):
    for name, value in waits.items():
        literal = f"{value:.1f}" if "SECONDS" in name else value
        found = 0
        for path in paths:
            text, count = re.subn(f"(?m)^{name} = .*", f"{name} = {literal}", path.read_text())
            path.write_text(text)
            found += count
        assert found == 1 or not is_exact, f"{name} has moved"
