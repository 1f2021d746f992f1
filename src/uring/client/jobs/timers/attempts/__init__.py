"""The steps before and after one attempt of a timer's job.

Start with ``claim.py``.  ``release.py`` stores the result, and ``orphans.py`` that of a worker that
has died.
"""
