"""Python, JavaScript and command workers, and callers of the recipes' routes.  Needs Node.js 26."""
