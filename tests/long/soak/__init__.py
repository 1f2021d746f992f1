"""A long run that shows whether nodes and clients grow: ``tox -e soak``."""
