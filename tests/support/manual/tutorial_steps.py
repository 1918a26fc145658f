"""The steps of a tutorial: each shell block, and the `text` block after it that shows its output."""

import re
from collections.abc import Mapping

from support.pytest_plugins.prerequisites import ROOT

STEP = re.compile(r"(?:<!-- try: ([\w-]+) -->\n)?```sh\n(.*?)```\n(?:```text\n(.*?)```)?", re.DOTALL)


def steps(page: str, replacements: Mapping[str, str]) -> list[tuple[str, str, str]]:
    """Return each step's mode (from `<!-- try: MODE -->`), code and expected output."""
    text = (ROOT / f"docs/getting-started/{page}.md").read_text()
    for placeholder, value in replacements.items():
        assert placeholder in text
        text = text.replace(placeholder, value)
    assert "```" not in STEP.sub("", text), "every block is a step or its output"
    return STEP.findall(text)


def check_output(output: str, expected: str) -> None:
    """Require the expected lines in order, with any width of columns."""
    lines = (" ".join(line.split()) for line in output.splitlines())
    for wanted in expected.splitlines():
        pattern = ".*".join(map(re.escape, " ".join(wanted.split()).split("…")))
        assert wanted == "…" or any(re.fullmatch(pattern, line) for line in lines), f"no {wanted!r} in:\n{output}"
