"""``uring ring recover --from`` and ``uring ring rollback``, on three nodes under steady writes.

Each case tells the history which state a load must produce, and every later write verifies that.
``commands.py`` has the operator's steps, and ``cases.py`` lists the cases of the other files.
"""
