"""Runs the loads of ``bench/go_capacity.go``."""

import json
import subprocess
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path

from attrs import frozen

from bench.capacity.nodes import Node
from bench.cluster import ClusterFailed
from bench.workloads import Figures

SOURCE = Path(__file__).parent.with_name("go_capacity.go")


@frozen
class Loads:
    program: Path
    keys: int
    value_bytes: int
    seconds: float

    def run(self, load: str, nodes: Sequence[Node]) -> Figures:
        with self.running(load, nodes) as figures:
            return figures

    @contextmanager
    def running(self, load: str, nodes: Sequence[Node]) -> Iterator[Figures]:
        """Run a load beside the ``with`` block, and fill in its figures once it has ended."""
        endpoints = ",".join(f"127.0.0.1:{node.etcd_port}" for node in nodes)
        command = [
            *(str(self.program), f"--endpoints={endpoints}", f"--duration={self.seconds}s"),
            *(f"--keys={self.keys}", f"--size={self.value_bytes}", load),
        ]
        figures: Figures = {}
        with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as process:
            try:
                yield figures
                output, _ = process.communicate()
            finally:
                process.kill()
        if process.returncode:
            raise ClusterFailed(f'the load "{load}" has failed')
        figures.update(json.loads(output))
