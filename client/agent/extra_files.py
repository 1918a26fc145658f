"""Writes the files that templates request with `writeToFile`."""

from collections.abc import Sequence
from pathlib import Path

from holdfast.client.agent import files
from holdfast.client.agent.templates import FileWrite
from holdfast.client.local_errors import LocalError
from holdfast.common.file_kinds import is_file
from holdfast.common.gotemplate.values import from_bytes


class ExtraFiles:
    """Combines a render cycle's writes to one file into a single atomic replacement.

    Templates are rendered again to check their local inputs, so text that is only appended to a file is
    appended again only if it differs from the last cycle's.
    """

    def __init__(self) -> None:
        self._appended: dict[str, str] = {}

    def write(self, writes: Sequence[FileWrite]) -> bool:
        """Apply the writes to one file in order, and return whether the file changed. Raises LocalError."""
        last = writes[-1]
        start = max((index for index, write in enumerate(writes) if not write.append), default=0)
        content = "".join(write.content for write in writes[start:])
        existing = ""
        if writes[start].append:
            if self._appended.get(last.path) == content:
                return False
            existing = _read(Path(last.path))
        changed = files.write(
            Path(last.path),
            existing + content,
            mode=last.mode,
            user=last.user,
            group=last.group,
            keeps_owner=True,
            makes_folders=True,
        )
        self._appended[last.path] = content
        return changed


def _read(path: Path) -> str:
    try:
        return from_bytes(path.read_bytes()) if is_file(path) else ""
    except OSError as error:
        raise LocalError(f"cannot append to {path}: {error.strerror}.", field="writeToFile") from None
