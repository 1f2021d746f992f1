"""The doors, with an engine that is no node."""
