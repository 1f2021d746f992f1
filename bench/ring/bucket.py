"""A bucket in SeaweedFS that seems as far away as a cloud's."""

import os
import subprocess
import tempfile
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from bench.ring.backups import poll
from bench.ring.relay import Relay, running_relay
from bench.ring.workers import MOVE_SECONDS_MAX, Library
from tests.support.buckets.endpoints import ACCESS_KEY, REGION, SECRET_KEY, Endpoint
from tests.support.buckets.servers import running_seaweedfs
from tests.support.programs import find
from uring.client.ring_files.backups.shared.format import Progress, unseal

LATENCY_SECONDS = 0.05
TRANSFERS = 16
"""rclone gets as many as uring uses.  Its default is 4."""
POLL_SECONDS = 0.1


class Bucket:
    """It has one worker's backup.  Its own looks at the backup bypass the relay."""

    def __init__(self, server: Endpoint, relay: Relay) -> None:
        self.url = f"s3://{server.create_bucket()}/ring"
        self.relay = relay
        self._objects = server.objects(self.url)
        self._progress_name = ""

    def wait_for_round(self, vnodes: int, since: float) -> None:
        """Wait until each vnode has had a complete pass that began after a Unix time."""

        def is_complete() -> bool:
            progress = self._read_progress()
            passes = progress.passes.values() if progress else ()
            return sum(each.began > since for each in passes) == vnodes

        poll("a round of the backup", is_complete, POLL_SECONDS)

    def time_rclone(self, target: Path) -> float:
        """Return how long ``rclone copy`` takes for all objects."""
        command = [
            find("rclone"),
            "copy",
            "--config=",
            "--s3-provider=SeaweedFS",
            f"--s3-endpoint={Endpoint(self.relay.port).url}",
            f"--s3-region={REGION}",
            f"--s3-access-key-id={ACCESS_KEY}",
            f"--s3-secret-access-key={SECRET_KEY}",
            f"--transfers={TRANSFERS}",
            f"--checkers={TRANSFERS}",
            # Without these, it would list each folder, and make a second request for each object.
            "--fast-list",
            "--use-server-modtime",
            self.url.replace("s3://", ":s3:"),
            str(target),
        ]
        variables = {name: it for name, it in os.environ.items() if not name.startswith("RCLONE_")}
        began = time.monotonic()
        subprocess.run(command, env=variables, check=True, timeout=MOVE_SECONDS_MAX)
        return time.monotonic() - began

    def _read_progress(self) -> Progress | None:
        if not self._progress_name:  # a listing for each look would take CPU time from the worker
            names = (each["path"] for each in self._objects.list_with_delimiter()["objects"])
            self._progress_name = next((it for it in names if it.startswith("worker-")), "")
            return None
        return unseal(Progress, bytes(self._objects.get(self._progress_name).bytes()))


def has_buckets(library: Library) -> bool:
    errors = "uring.client.named_rings.errors"
    return library.kind == "asyncio" and library.can_import(errors, "BucketError")


@contextmanager
def distant_bucket(library: Library) -> Iterator[Bucket]:
    """The processes that start in the block reach the bucket through its relay."""
    with (
        tempfile.TemporaryDirectory(dir=library.cluster.directory) as place,
        running_seaweedfs(Path(place)) as server,
        running_relay(server.port, LATENCY_SECONDS) as relay,
        Endpoint(relay.port).selected(),
    ):
        yield Bucket(server, relay)
