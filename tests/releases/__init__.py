"""The list of releases, the data that they have written, and tests that this checkout opens it."""
