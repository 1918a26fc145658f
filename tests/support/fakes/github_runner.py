"""How GitHub's runner turns the output of a job's steps into the job's log."""

import re
from urllib.parse import unquote

_ADD_MASK = "::add-mask::"


class JobLog:
    """Handles the workflow command `add-mask`, which ends with its line."""

    def __init__(self) -> None:
        self._masks: set[str] = set()

    def write(self, output: str) -> list[str]:
        """Return the lines that a step's output adds to the log."""
        logged = []
        for line in output.splitlines():
            if line.lstrip().startswith(_ADD_MASK):
                self._add_mask(line.lstrip().removeprefix(_ADD_MASK))
            else:
                logged.append(self._hide(line))
        return logged

    def _add_mask(self, escaped: str) -> None:
        value = re.sub("%(?:0D|0A|25)", lambda escape: unquote(escape[0]), escaped)
        self._masks |= {line.strip() for line in value.splitlines()} - {""}

    def _hide(self, line: str) -> str:
        for mask in sorted(self._masks, key=len, reverse=True):
            line = line.replace(mask, "***")
        return line
