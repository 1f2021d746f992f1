"""The code blocks of a page, and the commands in them."""

import re
from pathlib import Path

from attrs import frozen

ROOT = Path(__file__).resolve().parents[2]
_BLOCK = re.compile(r"^(?:<!-- ([^\n]*) -->\n)?( *)(```|~~~)([^\n]*)\n(.*?)^\2\3", re.M | re.S)
_INDENTED = re.compile(r"\n\n {4}\S.*")
_NEW_TERMINAL = re.compile(r" +# in a new terminal$")
SERVICE_GUIDES = (
    *("router", "existing-applications", "router-deployments", "runs"),
    *("ring", "ring-backup"),
)
"""The guides that ``test_services.py`` follows.  ``test_examples.py`` follows all others."""
CTRL_C = "^C"


class WrongPage(Exception):
    """A page does not do what it says."""


@frozen
class Command:
    line: str
    output: list[str]

    @property
    def has_own_terminal(self) -> bool:
        return _NEW_TERMINAL.search(self.line) is not None

    @property
    def typed(self) -> str:
        return _NEW_TERMINAL.sub("", self.line)


@frozen
class Block:
    language: str
    text: str
    terminal: str = "first"
    stays: bool = False
    stop: str | None = None
    kill: str | None = None
    everywhere: bool = False
    fails: bool = False
    prints: str | None = None
    retry: bool = False
    test: str | None = None

    @property
    def file(self) -> str | None:
        found = re.match(r"# (\S+\.(?:py|tac|yml|sh))\n", self.text)
        return found[1] if found and self.language in ("python", "yaml", "sh") else None

    @property
    def commands(self) -> list[Command]:
        lines = [line for line in self.text.splitlines() if line]
        if self.language == "bash":
            commands = re.split(r"\n(?![ }])", "\n".join(lines))
            found = [Command(each, []) for each in commands if not each.startswith("#")]
        elif self.language == "console" and self.text.startswith("$ "):
            found = []
            for line in lines:
                if line.startswith("$ "):
                    found.append(Command(line[2:], []))
                else:
                    found[-1].output.append(line)
        else:
            return []
        if self.prints:
            found[-1].output.append(self.prints)
        return found


def blocks(page: str) -> list[Block]:
    if indented := _INDENTED.search(_BLOCK.sub("code", page)):
        raise WrongPage(f"no test runs this block: {indented[0]}")
    found = []
    for comment, _, _, language, text in _BLOCK.findall(page):
        options = (each.partition(": ") for each in comment.split("; ") if each)
        found.append(Block(language, text, **{name: value or True for name, _, value in options}))
    return found


def guide(name: str) -> list[Block]:
    return blocks((ROOT / "docs/guides" / name).read_text("utf-8"))


def guide_file(name: str, file: str) -> str:
    return "".join(block.text for block in guide(name) if block.file == file)
