"""The work of a run.  Replace it with your own."""

import asyncio
import random

from store import Run

STEP_SECONDS = 2
CHOICES = {
    "Start": ["Plan"],
    "Plan": ["Search"],
    "Search": ["Read"],
    "Read": ["Compare"],
    "Compare": ["Outline"],
    "Outline": ["Draft"],
    "Draft": ["Check"],
    "Check": ["Draft", "Publish"],
}


async def perform(run: Run, number: int) -> str | None:
    """Return the next step's result, or None if ``run.results`` show that the run is done."""
    previous = run.results[-1]["text"].partition(":")[0] if run.results else "Start"
    if previous == "Publish":
        return None
    await asyncio.sleep(STEP_SECONDS)  # stands for a call to a model, which chooses an action
    return f"{random.choice(CHOICES[previous])}: {run.topic}"
