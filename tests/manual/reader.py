"""Does what the blocks of a page say, and compares the output."""

from __future__ import annotations

import doctest
import re
from importlib import import_module
from pathlib import Path

from tests.manual.pages import Block, Command, WrongPage
from tests.manual.terminal import Terminal
from tests.support.waiting import WAIT_SECONDS, TimedOut, wait_until
from uring.client.sync import Client

TEST_COMMAND = "bin/test\n"
"""``.ci/run`` takes this block from the README, and so runs these very tests."""
_TRACEBACK = "Traceback (most recent call last)"
_PROCESS = r"\b471[1-9]\b"
_WILDCARDS = {
    r"\.\.\.": ".*",
    r" +": " +",
    r"\d{4}-\d\d-\d\d": r"\d{4}-\d\d-\d\d",
    r"\d\d:\d\d:\d\d": r"\d\d:\d\d:\d\d(?:\.\d+)?",
}
_PIECES = re.compile(f"({'|'.join([_PROCESS, *_WILDCARDS])})")


class Reader:
    """A reader of one page.  ``ports`` replace those in the page."""

    def __init__(self, folder: Path, environment: dict[str, str], ports: dict[int, int]) -> None:
        self.folder, self.environment, self.ports = folder, environment, ports
        self.seconds = WAIT_SECONDS
        """The longest wait for a line."""
        self.terminals: dict[str, Terminal] = {}
        self._opened: list[Terminal] = []
        self._busy: set[str] = set()
        self._processes: dict[str, str] = {}
        """The real ID for each one in the page."""
        self._variables: dict[str, object] = {}
        self._marks: dict[Path, Block] = {}
        """The file that each saved block creates when it runs."""
        self._shows_traceback = False

    @property
    def output(self) -> str:
        return "".join(each.output for each in self._opened)

    def follow(self, block: Block) -> None:
        self._shows_traceback |= _TRACEBACK in block.text and block.language != "pycon"
        if block.test:
            if not any(block.text == each for each in vars(import_module(block.test)).values()):
                raise WrongPage(f"{block.test} does not have this block:\n{block.text}")
        elif block.file and block.language == "yaml":
            (self.folder / block.file).write_text(self.with_ports(block.text), "utf-8")
        elif block.file:
            self._save(block)
        elif block.language == "pycon":
            self._run_doctest(block)
        elif block.language == "text" and block.terminal in self.terminals:
            self._expect(self.terminals[block.terminal], block.text.splitlines(), self.seconds)
        elif block.language == "json" and block.terminal in self._busy:
            self.terminals[block.terminal].type(block.text.removesuffix("\n"))
        elif not block.commands:
            raise WrongPage(f"no test runs this block:\n{block.text}")
        elif block.text != TEST_COMMAND:
            self._type(block)

    def finish(self) -> None:
        """Check that all files have run, and that no program has failed in the background."""
        for mark, block in self._marks.items():
            if not mark.exists():
                raise WrongPage(f"no command runs this block:\n{block.text}")
        if _TRACEBACK in self.output and not self._shows_traceback:
            raise WrongPage(f"a program has failed:\n{self.output}")

    def close(self) -> None:
        for each in self._variables.values():
            if isinstance(each, Client):
                each.close()
        for terminal in reversed(self._opened):
            terminal.close()

    def with_ports(self, text: str) -> str:
        return re.sub(r"\b\d{4}\b", lambda it: str(self.ports.get(int(it[0]), it[0])), text)

    def _save(self, block: Block) -> None:
        mark = self.folder / f".block-{len(self._marks)}"
        self._marks[mark] = block
        with (self.folder / block.file).open("a", encoding="utf-8") as file:
            file.write(f"\nopen({str(mark)!r}, 'w').close()\n{self.with_ports(block.text)}")

    def _run_doctest(self, block: Block) -> None:
        text, report = self.with_ports(block.text), []
        test = doctest.DocTestParser().get_doctest(text, self._variables, "page", None, 0)
        runner = doctest.DocTestRunner(verbose=False, optionflags=doctest.ELLIPSIS)
        result = runner.run(test, out=report.append, clear_globs=False)
        self._variables = test.globs
        if result.failed or not result.attempted:
            raise WrongPage("".join(report) or f"no test runs this block:\n{block.text}")

    def _type(self, block: Block) -> None:
        if block.terminal in self._busy:
            self._busy.remove(block.terminal)
            self.terminals.pop(block.terminal).close()
        if block.terminal not in self.terminals:
            self.terminals[block.terminal] = Terminal(self.folder, self.environment)
            self._opened.append(self.terminals[block.terminal])
        terminal, commands = self.terminals[block.terminal], block.commands
        for command in commands:
            line = self.with_ports(command.line)
            line = re.sub(_PROCESS, lambda it: self._processes[it[0]], line)
            if block.stays and command is commands[-1]:
                self._busy.add(block.terminal)
                terminal.type(line)
            elif block.retry:
                self._retry(terminal, Command(line, command.output))
                continue
            else:
                terminal.run(line)
            self._expect(terminal, command.output, self.seconds)

    def _retry(self, terminal: Terminal, command: Command) -> None:
        def succeeds() -> bool:
            terminal.run(command.line)
            self._expect(terminal, command.output, 0)
            return True

        try:
            wait_until(succeeds, command.line, self.seconds, ignoring=WrongPage, interval=1)
        except TimedOut as error:
            raise WrongPage(error) from None

    def _expect(self, terminal: Terminal, lines: list[str], seconds: float) -> None:
        for line in lines:
            pattern = "".join(map(self._pattern, _PIECES.split(self.with_ports(line.strip()))))
            found = terminal.until(f"^ *{pattern} *$", seconds)
            self._processes |= {name[1:]: value for name, value in found.groupdict().items()}

    def _pattern(self, piece: str) -> str:
        if piece in self._processes:
            return rf"\b{self._processes[piece]}\b"
        if re.fullmatch(_PROCESS, piece):
            others = "".join(rf"(?!{each}\b)" for each in self._processes.values())
            return rf"\b{others}(?P<p{piece}>\d+)"
        for shown, pattern in _WILDCARDS.items():
            if re.fullmatch(shown, piece):
                return pattern
        return re.escape(piece)
