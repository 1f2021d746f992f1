"""The keys of groups.

The members of the group NAME are the queue of the lock ``groups/NAME``, which nobody waits for.
Export, copy and restore therefore know that each of these keys stands for a process.
"""

PREFIX = "groups/"
