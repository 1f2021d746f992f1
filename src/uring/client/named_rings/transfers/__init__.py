"""Moves vnodes from one worker to another.

Start with ``handoffs.py``, which schedules the transfers.  ``sender.py`` and ``receiver.py`` are a
transfer's two ends.  ``drains.py`` limits its wait for open blocks, and ``restarts.py`` its wait
for files that are in use.
"""
