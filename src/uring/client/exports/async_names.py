"""The names that both the Twisted and asyncio clients export.  Only type checkers import this."""

from uring.client.assignments.assignment import Assignment as Assignment
from uring.client.assignments.assignments import Assignments as Assignments
from uring.client.exports.shared_names import *  # noqa: F403
from uring.client.groups import Group as Group
from uring.client.groups import Member as Member
from uring.client.jobs.run import Run as Run
from uring.client.jobs.run import TimerRun as TimerRun
from uring.client.jobs.schedules.schedule import Schedule as Schedule
from uring.client.jobs.timers.timers import Timers as Timers
from uring.client.live_settings import Settings as Settings
from uring.client.locks.elections import Election as Election
from uring.client.locks.elections import Leadership as Leadership
from uring.client.locks.lock import Lock as Lock
from uring.client.named_rings.ring import Ring as Ring
from uring.client.named_rings.worker import RingWorker as RingWorker
from uring.client.partitions.partition import Partition as Partition
from uring.client.partitions.partitions import Partitions as Partitions
from uring.client.rate_limits.rate_limit import RateLimit as RateLimit
from uring.client.watches.subscription import Subscription as Subscription
from uring.client.watches.watch import Watch as Watch
from uring.client.websocket_session import WebSocketSession as WebSocketSession
