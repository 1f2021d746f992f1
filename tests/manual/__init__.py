"""Follows the README, the tutorial, the daemon's page and the guides, as a reader would.

Start with ``test_examples.py``.  The code blocks of a page run in their order, in an empty folder,
with a node of their own.  Each block is of one of these kinds; any other one fails the test:

- ``python`` whose first line is ``# NAME.py`` is appended to this file, which must then be run.
- ``yaml`` whose first line is ``# NAME.yml`` is saved as this file.
- ``pycon`` is a doctest.  The blocks of a page share their variables.
- ``bash`` has a command in each line, which must succeed.  A function can have indented lines.
- ``console`` has commands after ``$``, each followed by lines that the terminal must then show.
- ``json`` is pasted, all at once, into the command that stays in its terminal.
- ``text`` has further lines that the terminal must show.

Other lines may come between those that are shown.  In a shown line, ``...`` stands for any text, a
date or a time for any other one, and each number from 4711 to 4719 for the ID of one process.

A comment in the line before a block can have these options, separated by semicolons:

- ``terminal: NAME`` chooses another terminal than the first one.
- ``stays`` says that the last command runs until the next commands for its terminal.
- ``prints: LINE`` is a line that the last command must print, although the page does not show it.
- ``retry`` repeats each command until it prints its lines, where a person would be slow enough.
- ``test: MODULE`` leaves the block to a test module, which must have its text in a variable.
"""
