"""The replicated state: keys with their values and history, leases, and transactions.

Start with ``state_machine.py``, which applies the commands of the log.  All code here is
deterministic, because every node runs it.
"""
