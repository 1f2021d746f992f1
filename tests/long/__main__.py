"""Usage: tox -e long -- NAME [ARGUMENT...]

"NAME --help" describes a run's scenarios and sizes.
"tox list" has further runs, which need their own environments.
"""

import os
import sys

from tests.long.catalog import RUNS


def usage():
    width = max(map(len, RUNS))
    lines = [f"  {name:{width}}  {run.description}" for name, run in RUNS.items()]
    return "\n".join([__doc__, *lines])


def main(name="--help", *arguments):
    if name in ("-h", "--help"):
        print(usage())
    elif name in RUNS:
        # The run replaces this process, so that it receives the signals and sets the exit code.
        os.execv(sys.executable, [sys.executable, *RUNS[name].python_arguments(arguments)])
    else:
        sys.exit(f"{name!r} is not one of these runs.\n\n{usage()}")


if __name__ == "__main__":
    main(*sys.argv[1:])
