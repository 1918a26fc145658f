"""What the target had when it was imported: the objects that the import carried, and those that it left out."""

from bisect import bisect_left
from collections.abc import Iterable, Mapping


class Baseline:
    """Paths are those of the time of the import, with their namespace. The baseline of an empty target is empty."""

    def __init__(self, objects: Mapping[str, str], left_out: Iterable[str]) -> None:
        self.objects = objects
        self.left_out = frozenset(left_out)
        """The names in the import's findings."""
        self.mounts = {uuid: path for path, uuid in objects.items() if path.endswith("/") and uuid}
        """The path of each imported mount, by UUID."""
        self._sorted = sorted(objects)

    def below(self, prefix: str) -> list[str]:
        """Return the rest of each imported path that begins with a prefix, which ends in "/"."""
        start, end = (bisect_left(self._sorted, text) for text in (prefix, f"{prefix[:-1]}0"))  # "0" follows "/"
        return [path[len(prefix) :] for path in self._sorted[start:end] if path != prefix]
