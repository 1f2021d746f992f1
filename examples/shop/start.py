#!/usr/bin/env python3
"""Run all processes of the shop until Ctrl-C.  uring gets the three ports after the shop's."""

import argparse
import os
import signal
import subprocess
import sys
import time
from contextlib import ExitStack, suppress
from pathlib import Path

HERE = Path(__file__).parent


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--port", type=int, default=8000, help="of the shop [8000]")
    port = parser.parse_args().port
    data = Path(os.environ.get("SHOP_DATA", HERE / "data")).absolute()
    nodes = ",".join(f"127.0.0.1:{port + number}" for number in (1, 2, 3))
    os.environ.update(SHOP_DATA=str(data), URING_ENDPOINTS=nodes)
    for number in (signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, signal.default_int_handler)

    subprocess.run([sys.executable, "manage.py", "migrate"], cwd=HERE, check=True)
    commands = [
        ["-m", "uring", "up", f"--port={port + 1}", f"--data-dir={data / 'uring'}"],
        ["manage.py", "uring_worker"],
        ["-m", "celery", "-A", "shop", "worker", "-B", "--scheduler=uring", "-c1", "-linfo"],
        ["manage.py", "runserver", "--noreload", f"127.0.0.1:{port}"],
    ]
    # They are stopped in the reverse order, so that the workers can still reach uring.
    with suppress(KeyboardInterrupt), ExitStack() as stack:
        processes = []
        for command in commands:
            process = subprocess.Popen([sys.executable, *command], cwd=HERE, start_new_session=True)
            processes.append(stack.enter_context(process))
            stack.callback(process.terminate)
        while all(process.poll() is None for process in processes):
            time.sleep(0.2)
        return 1
    return 0


if __name__ == "__main__":
    sys.exit(main())
