"""The times of fail-over, measured through the real clients."""
