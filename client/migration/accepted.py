"""The IDs of differences, and the file that lists the accepted ones.

An ID is a hash of the object and the cause. It omits what changes between two snapshots of one Vault, such as counts
and the accessors of tokens, so a difference that was accepted in a rehearsal is recognized at the cutover.
"""

import hashlib
import json
import re
from collections.abc import Iterator
from pathlib import Path

from holdfast.client.local_errors import LocalError
from holdfast.common.migration.findings import Finding
from holdfast.common.text_files import decode_lines

_LINE_CHARS_MAX = 1 << 20
_ID_DIGITS = 12
_LINE = re.compile(rf"([0-9a-f]{{{_ID_DIGITS}}})([\s:,;#].*)?", re.IGNORECASE)
_ACCESSOR = re.compile(r" \(accessor [^)]*\)")
_COUNT = re.compile(r"(?<=\()(records: )?[\d,]+(?=\))|(?<=\(the )[\d,]+|(?<=converting )[\d,]+")


def make_id(*parts: str) -> str:
    """Return the ID of a difference. parts: the check that found it, its object and its cause."""
    return hashlib.sha256(json.dumps(parts).encode()).hexdigest()[:_ID_DIGITS]


def stable_name(finding: Finding) -> str:
    """Return the name of a finding's object. A token is named by its login path, and a lease by its role's path."""
    if finding.kind == "lease":
        return finding.name[: finding.name.rfind("/") + 1]
    return _ACCESSOR.sub("", finding.name)


def finding_id(finding: Finding) -> str:
    """Return the ID of a finding of the import."""
    name, reason = (_COUNT.sub("", text) for text in (stable_name(finding), finding.reason))
    return make_id("import", finding.severity.value, finding.kind, name, reason)


def difference_id(difference: Finding) -> str:
    """Return the ID of a difference that a verification found."""
    return make_id("verification", difference.kind, difference.name, difference.reason)


def read_accepted(file: Path | None) -> frozenset[str]:
    """Return the IDs in a file, or none without a file. Raises LocalError."""
    if file is None:
        return frozenset()
    ids = set()
    for number, line in enumerate(map(str.strip, _read_lines(file)), 1):
        if matched := _LINE.fullmatch(line):
            ids.add(matched[1].lower())
        elif line and not line.startswith("#"):
            raise LocalError(
                f"line {number} of {file} does not begin with the ID of a difference: copy the line from the"
                " rehearsal's differences.txt, or begin it with # to make it a comment.",
                field="accepted",
            )
    return frozenset(ids)


def _read_lines(file: Path) -> Iterator[str]:
    """Yield the beginning of each line, so that a huge file does not exhaust the memory. Raises LocalError."""
    try:
        with file.open("rb") as stream:
            begins_line = True
            for part in decode_lines(stream, file, LocalError, _LINE_CHARS_MAX):
                if begins_line:
                    yield from part.splitlines()
                begins_line = part.endswith("\n")
    except OSError as error:
        raise LocalError(f"cannot read {file}: {error.strerror}.", field="accepted") from None
