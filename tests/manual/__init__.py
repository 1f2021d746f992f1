"""Follows the README, the tutorial, the daemon's page and the guides, as a reader would.

Start with ``test_examples.py``.  The code blocks of a page run in their order, in an empty folder,
with a node of their own.  Each block is of one of these kinds; any other one fails the test:

- ``python`` whose first line is ``# NAME.py`` or ``# NAME.tac`` is appended to this file, which
  must then be run.
- ``yaml`` whose first line is ``# NAME.yml`` is saved as this file, and so is ``sh``.
- ``pycon`` is a doctest.  The blocks of a page share their variables.
- ``bash`` has a command in each line, which must succeed.  A function can have indented lines.
- ``console`` has commands after ``$``, each followed by lines that the terminal must then show.
- ``json`` is pasted, all at once, into the command that stays in its terminal.
- ``text`` has further lines that the terminal must show.

Other lines may come between those that are shown.  In a shown line, ``...`` stands for any text, a
date or a time for any other one, and each number from 4711 to 4719 for the ID of one process.

A page shows only what a person types and sees.  In a block of commands:

- a command that ends with ``# in a new terminal`` keeps running there, and the block goes on in
  its own terminal.  Any part of that command, such as ``WORKER=a``, is the new terminal's name.
- a shown line ``^C`` presses Ctrl-C once the lines above it have appeared, and awaits the exit.
- a command that ends with ``...`` is pasted from the last output that has a line with this text.
  ``--yes`` can follow.

A comment in the line before a block can have these options, separated by semicolons:

- ``terminal: NAME`` chooses another terminal than the first one.
- ``stays`` says that the last command runs until the next commands for its terminal.
- ``stop: NAME, NAME`` first presses Ctrl-C in these terminals, and waits until their commands exit.
- ``kill: NAME, NAME`` first kills all programs of these terminals with SIGKILL, as in a crash.
- ``everywhere`` types the commands, such as ``export``, in each terminal that opens later, too.
- ``fails`` says that the last command must fail.
- ``prints: LINE`` is a line that the last command must print, although the page does not show it.
- ``retry`` repeats each command until it prints its lines, where a person would be slow enough.
- ``test: MODULE`` leaves the block to a test module, which must have its text in a variable.

The page's text must tell the reader to do what ``stop``, ``kill`` and ``everywhere`` do.
"""
