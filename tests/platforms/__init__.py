"""uring on other systems, and with other builds of Python."""
