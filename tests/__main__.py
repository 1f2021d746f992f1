"""``python -m tests`` runs tests with trial.  ``runner/main.py`` has its arguments."""

import sys

from tests.runner.main import main

if __name__ == "__main__":
    sys.exit(main())
