"""Workers in JavaScript and Python, and callers of the recipes' REST routes.  Needs Node.js 26."""
