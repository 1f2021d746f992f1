"""Applications without a router.  ``sources.py`` appends the line that wraps each one."""
