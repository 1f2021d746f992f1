"""Runs a command beside a node of its own, for ``uring up -- COMMAND``.

Start with ``supervisor.py``.  It is the parent of four processes: the user's command
(``command.py``), the node (``node.py``, which runs ``node_program.py``), a probe for signals
(``signals.py``), and the guard that stops the command if the parent is killed.
"""
