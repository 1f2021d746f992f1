"""The keys of locks, elections and schedules, as nodes and tools read them.

Clients run these recipes (:mod:`uring.client`).  Start with ``running_keys.py``, which tells the
keys of running processes from data.  A new kind of such keys is added there, so that export,
import, copy and restore leave it out.  ``schedule_views.py`` has the JSON of schedules for the API.
"""
