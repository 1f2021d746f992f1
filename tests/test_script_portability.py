"""The shell scripts use only what macOS has: bash 3.2 and BSD's tools."""

import re
from pathlib import Path

from twisted.trial.unittest import SynchronousTestCase

ROOT = Path(__file__).parents[1]
_OPTIONS = r" +(?:-\S+ +)*"
MISSING = {
    r"(?<!\$)\{\w+\}[<>]": "exec {output}< file",
    r"\b(mapfile|readarray|coproc|globstar|lastpipe|inherit_errexit)\b": "mapfile lines",
    r"\b(BASHPID|EPOCHSECONDS|EPOCHREALTIME|SRANDOM)\b": "echo $BASHPID",
    rf"\b(declare|local|typeset){_OPTIONS}-\w*[Aglnu]": "local -A table",
    r"\$\{\w+(\^|,|@\w|\[-|:\d*:-\d)": "echo ${name,,}",
    r"\|&|&>>|;&|\[ -v |\bwait -[nfp]|\{\w+\.\.\w+\.\.": "make |& cat",
    r"(?<!\+)\"\$\{\w+\[@\]\}": 'run "${empty[@]}"',  # an error under "set -u"
    r"(?<![\w-])(timeout|nproc|realpath|flock|setsid|tac|shuf|md5sum|sha\d+sum)\b": "$(nproc)",
    r"\b(cat|cp|cut|date|head|ln|ls|mkdir|mktemp|mv|rm|sed|tail|wc)"
    + _OPTIONS
    + r"--\w": "rm --force",
    r"\b(sed -\w*[iz]|readlink -[efm]|stat -c|date -d|grep -\w*P|xargs -d)| -printf": "sed -i 1d",
    r"/proc/": "cat /proc/cpuinfo",
}


class PortabilityTests(SynchronousTestCase):
    def test_each_pattern_finds_its_example(self):
        for pattern, example in MISSING.items():
            self.assertRegex(example, pattern)

    def test_the_scripts_use_nothing_that_macos_lacks(self):
        files = filter(Path.is_file, [*ROOT.glob("bin/*"), ROOT / ".ci/run"])
        scripts = [
            file
            for file in files
            if file.suffix == ".sh" or re.match(rb"#!.*sh\n", file.read_bytes())
        ]
        self.assertIn(ROOT / "bin/test", scripts)
        found = [
            f"{script.name}: {line}"
            for script in scripts
            for line in script.read_text().splitlines()
            if re.search("|".join(MISSING), re.sub(r"(^|\s)#.*", "", line))
        ]
        self.assertEqual(found, [])
