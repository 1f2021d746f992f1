"""Real beats and workers of Celery, with Redis and PostgreSQL."""

import os
import time


def log(kind, *words):
    """Write an event of a task for ``Deployment.events``."""
    with open(os.environ["TASK_LOG"], "a") as file:
        file.write(f"{kind} {os.getpid()} {time.time()} {' '.join(words)}\n")
