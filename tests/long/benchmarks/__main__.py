"""Run each benchmark briefly.  The arguments are trial's options."""

import sys

from tests.runner.main import main

MODULES = ("commands", "fleet", "growth", "queues", "relay")

if __name__ == "__main__":
    sys.argv[1:] = ["named", *sys.argv[1:], *(f"{__package__}.{name}" for name in MODULES)]
    sys.exit(main())
