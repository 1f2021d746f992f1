"""Does what the blocks of a page say, and compares the output."""

import doctest
import re
from collections.abc import Collection
from importlib import import_module
from pathlib import Path

from tests.manual.pages import CTRL_C, Block, Command, WrongPage
from tests.manual.terminal import Terminal
from tests.support.waiting import WAIT_SECONDS, TimedOut, wait_until
from uring.client.sync import Client

TEST_COMMAND = "bin/test\n"
"""``.ci/run`` takes this block from the README, and so runs these very tests."""
_TRACEBACK = "Traceback (most recent call last)"
_INTERRUPTED = re.compile(
    rf"(?:{re.escape(_TRACEBACK)}:\n(?: .*\n)+asyncio.exceptions.CancelledError\n\nDuring .*\n\n)?"
    rf"{re.escape(_TRACEBACK)}:\n(?: .*\n)+KeyboardInterrupt\n"
)
"""The traceback that Python prints after Ctrl-C."""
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
        """The real process ID or fencing token for each one in the page."""
        self._variables: dict[str, object] = {}
        self._marks: dict[Path, Block] = {}
        """The file that each saved block creates when it runs."""
        self._shows_traceback = False
        self._expected_failures: list[str] = []
        """The output of the commands that had to fail."""
        self._everywhere: list[str] = []
        """The commands with which each new terminal begins."""

    @property
    def output(self) -> str:
        return "".join(each.output for each in self._opened)

    def follow(self, block: Block) -> None:
        self._shows_traceback |= _TRACEBACK in block.text and block.language != "pycon"
        for name in self._running(block.stop):
            self._busy.remove(name)
            self.terminals[name].interrupt()
        for name in self._running(block.kill):
            self._busy.remove(name)
            self.terminals.pop(name).kill()
        if block.test:
            if not any(block.text == each for each in vars(import_module(block.test)).values()):
                raise WrongPage(f"{block.test} does not have this block:\n{block.text}")
        elif block.file and block.language != "python":
            (self.folder / block.file).write_text(self.with_ports(block.text), "utf-8")
        elif block.file:
            self._save(block)
        elif block.language == "pycon":
            self._run_doctest(block)
        elif block.language == "text" and self.terminals:
            terminal = self.terminals[self._find(block.terminal, self.terminals)]
            self._expect(terminal, block.text.splitlines(), self.seconds)
        elif block.language == "json" and block.terminal in self._busy:
            self.terminals[block.terminal].type(self._complete(block.text.removesuffix("\n")))
        elif not block.commands:
            raise WrongPage(f"no test runs this block:\n{block.text}")
        elif block.text != TEST_COMMAND:
            self._type(block)

    def finish(self) -> None:
        """Check that all files have run, and that no program has failed in the background."""
        for mark, block in self._marks.items():
            if not mark.exists():
                raise WrongPage(f"no command runs this block:\n{block.text}")
        output = self.output
        for each in self._expected_failures:
            output = output.replace(each, "")
        before, found, after = _INTERRUPTED.sub("", output).partition(_TRACEBACK)
        if found and not self._shows_traceback:
            # The traceback comes first, because logs cut the middle of a long message.
            raise WrongPage(
                f"a program has failed:\n{found}{after[:3000]}\nIt followed:\n{before[-2000:]}"
            )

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

    def _find(self, part: str, names: Collection[str]) -> str:
        found = [part] if part in names else [name for name in names if part in name]
        if len(found) != 1:
            raise WrongPage(f"{part!r} must name exactly one of these terminals: {sorted(names)}")
        return found[0]

    def _running(self, parts: str | None) -> list[str]:
        return [self._find(part, self._busy) for part in parts.split(", ")] if parts else []

    def _prompt(self, name: str) -> Terminal:
        """Return the terminal of that name, ready for a command."""
        if name in self._busy:
            self._busy.remove(name)
            self.terminals.pop(name).close()
        if name not in self.terminals:
            self.terminals[name] = Terminal(self.folder, self.environment)
            self._opened.append(self.terminals[name])
            for line in self._everywhere:
                self.terminals[name].run(line)
        return self.terminals[name]

    def _complete(self, line: str) -> str:
        """Return what the reader types for a line of the page."""
        line = re.sub(_PROCESS, lambda it: self._processes[it[0]], self.with_ports(line))
        pasted = re.fullmatch(r"(.* )\.\.\.( --yes)?", line, re.DOTALL)
        if pasted is None:
            return line
        printed = re.findall(re.escape(pasted[1]) + ".*", self.output)
        if not printed:
            raise WrongPage(f"no program has printed {line}:\n{self.output[-5000:]}")
        return printed[-1] + (pasted[2] or "")

    def _type(self, block: Block) -> None:
        commands = block.commands
        for command in commands:
            name = command.typed if command.has_own_terminal else block.terminal
            if command.has_own_terminal and name in self._busy:
                raise WrongPage(f"this command is already running: {name}")
            terminal, line = self._prompt(name), self._complete(command.typed)
            is_last = command is commands[-1]
            if CTRL_C in command.output:
                self._interrupt(terminal, Command(line, command.output))
            elif command.has_own_terminal or (block.stays and is_last):
                self._busy.add(name)
                terminal.type(line)
                self._expect(terminal, command.output, self.seconds)
            elif block.retry:
                self._retry(terminal, Command(line, command.output))
            else:
                self._run(terminal, Command(line, command.output), block.fails and is_last)
            if block.everywhere and not command.has_own_terminal:
                self._everywhere.append(line)

    def _run(self, terminal: Terminal, command: Command, fails: bool) -> None:
        start = len(terminal.output)
        terminal.run(command.line, fails)
        if fails:
            self._expected_failures.append(terminal.output[start:])
        self._expect(terminal, command.output, self.seconds)

    def _interrupt(self, terminal: Terminal, command: Command) -> None:
        position = command.output.index(CTRL_C)
        terminal.type(command.line)
        self._expect(terminal, command.output[:position], self.seconds)
        terminal.interrupt()
        self._expect(terminal, command.output[position + 1 :], self.seconds)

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
