"""The worker's calls of the program's storage: ``dump``, ``load``, ``drop`` and ``has_data``.

Start with ``storage.py``.
"""
