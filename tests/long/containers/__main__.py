"""Build the image, and run the files for Compose and Kubernetes in namespaces.  Needs root."""

import argparse
import os
import sys
from pathlib import Path
from tempfile import TemporaryDirectory, mkdtemp

from contrib import sandbox
from tests.long.containers import compose, image, kubernetes
from tests.long.containers.engine import Engine

PARTS = {"compose": compose.check, "kubernetes": kubernetes.check}


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--only", choices=PARTS)
    parser.add_argument("--image", type=Path, help="folder of the image; one that exists is reused")
    options = parser.parse_args()
    os.umask(0o022)
    if sandbox.is_inside():
        folder = Path(mkdtemp(prefix="uring-containers-"))
        print(f"the logs are in {folder}", flush=True)
        engine = Engine(image.Image.built_in(options.image), folder)
        for name in [options.only] if options.only else PARTS:
            PARTS[name](engine)
        return 0
    if problem := "root is needed" if os.geteuid() else sandbox.lacking():
        return problem
    with TemporaryDirectory(prefix="uring-image-") as temporary:
        stages = (options.image or Path(temporary)).absolute()
        if not (stages / "final").exists():
            image.build(stages)
        return sandbox.run_inside(__package__, [*sys.argv[1:], f"--image={stages}"])


if __name__ == "__main__":
    sys.exit(main())
