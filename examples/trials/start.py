#!/usr/bin/env python3
"""Run uring and the service until Ctrl-C.  uring gets the three ports after the service's."""

import argparse
import os
import signal
import subprocess
import sys
from contextlib import suppress
from pathlib import Path

HERE = Path(__file__).parent


def start(*arguments: str) -> subprocess.Popen[bytes]:
    return subprocess.Popen([sys.executable, "-m", *arguments], cwd=HERE, start_new_session=True)


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--port", type=int, default=8000, help="of the service [8000]")
    port = parser.parse_args().port
    data = Path(os.environ.get("TRIALS_DATA", HERE / "data")).absolute()
    nodes = ",".join(f"127.0.0.1:{port + number}" for number in (1, 2, 3))
    os.environ.update(TRIALS_DATA=str(data), URING_ENDPOINTS=nodes)
    for number in (signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, signal.default_int_handler)

    if start("trials.database").wait():
        return 1
    cluster = start("uring", "up", f"--port={port + 1}", f"--data-dir={data / 'uring'}")
    web = start("uvicorn", "trials.app:app", f"--port={port}")
    code = 0
    with suppress(KeyboardInterrupt):
        os.wait()
        code = 1
    for process in web, cluster:  # in this order, so that the last jobs can still reach uring
        process.terminate()
        process.wait()
    return code


if __name__ == "__main__":
    sys.exit(main())
