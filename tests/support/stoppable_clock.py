"""A Clock that has a reactor's shutdown triggers."""

from twisted.internet.defer import gatherResults
from twisted.internet.interfaces import IReactorCore
from twisted.internet.task import Clock
from zope.interface import implementer


@implementer(IReactorCore)
class StoppableClock(Clock):
    def __init__(self):
        super().__init__()
        self.triggers = []

    def addSystemEventTrigger(self, phase, event, trigger):
        self.triggers.append(trigger)
        return trigger

    def removeSystemEventTrigger(self, trigger):
        self.triggers.remove(trigger)

    def shut_down(self):
        triggers, self.triggers = self.triggers, []
        shutdown = gatherResults([trigger() for trigger in triggers])
        self.advance(1)
        return shutdown
