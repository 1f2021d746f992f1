"""The REST API.  Start with ``resource.py``, which lists the routes."""
