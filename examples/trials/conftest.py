"""The tests use a temporary database, which is chosen before the application is imported."""

import os
from tempfile import TemporaryDirectory

directory = TemporaryDirectory(prefix="trials-")
os.environ["TRIALS_DATA"] = directory.name
os.environ.pop("DATABASE_URL", None)
