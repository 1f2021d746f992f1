"""Open the samples of every release, where ``bin/test`` opens only a selection.

The arguments are trial's options.
"""

import os
import sys

from tests.releases.catalog import ALL_SAMPLES_VARIABLE
from tests.runner.main import main

if __name__ == "__main__":
    os.environ[ALL_SAMPLES_VARIABLE] = "1"
    sys.argv[1:] = ["named", *sys.argv[1:], "tests.releases"]
    sys.exit(main())
