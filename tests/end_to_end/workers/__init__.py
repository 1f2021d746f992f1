"""Every kind of worker survives the same events.  Start with ``test_events.py``.

``worker.py``, ``worker.js`` and ``work.sh`` do the same work on an item, in the current directory:

1. Fail if the file ``fail`` exists.
2. Append ``start SET ITEM TOKEN PID`` to the file ``journal``.
3. If the file ``checkpoint`` exists, save its text as a checkpoint.
4. Wait until the item is lost, and then for as long as the file ``slow-ITEM`` exists.
5. Append the same line with ``stop``.
"""
