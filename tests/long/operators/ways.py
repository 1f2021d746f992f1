"""The form of the ways out, which ``node_ways.py`` and ``ring_ways.py`` list."""

import re
from collections.abc import Callable
from typing import NamedTuple


class Way(NamedTuple):
    """One way out that a message can offer.

    ``prepare(case)`` returns None unless the message's condition for this way holds, as in "if the
    disk is lost".  Otherwise, it returns the function that takes the way.
    """

    printed: re.Pattern
    prepare: Callable


class Case(NamedTuple):
    operator: object
    alarm: object
    command: str
    """The text that the way's pattern has matched, or its group "command"."""

    @property
    def site(self):
        return self.operator.site

    @property
    def machine(self):
        return self.alarm.machine

    def mishaps(self, actions=(), stores=(), machine=...):
        """Return the open mishaps of the alarm's machine, or of all if it names none."""
        machine = self.machine if machine is ... else machine
        found = (each for each in self.site.mishaps if each.concerns(machine, *stores))
        return [each for each in found if not actions or each.action in actions]

    def undoing(self, *filters, **more):
        """Return the function that undoes such a mishap, if there is one that can be undone."""
        for mishap in reversed(self.mishaps(*filters, **more)):
            if mishap.undo is not None:
                return lambda mishap=mishap: self.operator.undo(mishap)
        return None


def way(ways, printed):
    """Add the decorated function to ``ways``, for the messages that match ``printed``."""

    def add(prepare):
        ways.append(Way(re.compile(printed), prepare))
        return prepare

    return add
