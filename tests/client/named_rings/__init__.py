"""The workers of ``client.ring``."""
