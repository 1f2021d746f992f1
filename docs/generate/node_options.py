"""The options of a node."""

import re
from collections.abc import Iterator

from docs.generate.markdown import number, split_default, table
from uring.server.options import Options


def options() -> str:
    return table(("option", "default", "range", "meaning"), sorted(_rows(Options())))


def _rows(parser: Options) -> Iterator[tuple[str, str, str, str]]:
    """Yield a row for each option that the parser accepts, however it is declared."""
    converters = {each[0]: each[4] for each in parser.optParameters if len(each) > 4}
    for declared in parser.longOpt:
        name, has_value = declared.rstrip("="), declared.endswith("=")
        if parser.synonyms[name] != name or name in ("help", "version"):  # those are Twisted's
            continue
        words = [f"`--{name}`"]
        words += [f"`-{key}`" for key, long in parser.synonyms.items() if long == name != key]
        meaning, default = split_default(parser.docs[name])
        if has_value and (value := parser.defaults.get(name)) not in (None, ""):
            default = number(value) if isinstance(value, int) else f"`{value}`"
        bounds = converters.get(name)
        span = f"{number(bounds.low)} to {number(bounds.high)}" if bounds else ""
        kind = span or ("" if has_value else "flag")
        yield ", ".join(words), default, kind, re.sub(r"(?<!\.)\.$", "", meaning)
