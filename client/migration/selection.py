"""Selects the secrets to migrate and maps them to target paths. Does no I/O."""

from collections.abc import Sequence
from dataclasses import dataclass
from fnmatch import fnmatchcase


@dataclass(frozen=True)
class Selection:
    """The selected part of a source, and its destination.

    path: the source prefix, such as `secret/team` or `secret/team/db`; "" selects everything.
    to: the prefix that replaces `path` in the target.
    exclude: glob patterns (`*` and `?`) for whole paths or folders.
    """

    path: str = ""
    to: str = ""
    exclude: Sequence[str] = ()

    def __post_init__(self) -> None:
        path = self.path.strip("/")
        object.__setattr__(self, "path", path)
        object.__setattr__(self, "to", self.to.strip("/") or path)

    @property
    def partial(self) -> bool:
        """Whether only secrets are copied, rather than the whole store."""
        return bool(self.path or self.to)

    def mount(self, mount: str, *, single: bool = False) -> str:
        """Return the path, with a trailing slash, of the mount to create in the target for this source mount.

        single: the selected `path` names one secret, so the destination names a secret too and its parent is the mount.
        """
        if self.covers(mount):
            return self.target(mount)
        if self.to == self.path:
            return mount
        return f"{self.to.rpartition('/')[0] or self.to if single else self.to}/"

    def covers(self, folder: str) -> bool:
        """Return whether a whole folder (with a trailing slash) is selected, ignoring exclusions."""
        return not self.path or folder.startswith(f"{self.path}/")

    def touches(self, folder: str) -> bool:
        """Return whether anything in a folder (with a trailing slash) can be selected."""
        return (self.covers(folder) or f"{self.path}/".startswith(folder)) and not self.excludes(folder.rstrip("/"))

    def has(self, path: str) -> bool:
        """Return whether a secret is selected for migration."""
        return (self.covers(path) or path == self.path) and not self.excludes(path)

    def excludes(self, path: str) -> bool:
        """Return whether a path or one of its parent folders is excluded."""
        patterns = [pattern.strip("/") for pattern in self.exclude]
        return any(fnmatchcase(path, pattern) or fnmatchcase(path, f"{pattern}/*") for pattern in patterns)

    def target(self, path: str) -> str:
        """Map a selected source path to its target path."""
        if not self.path:
            return f"{self.to}/{path}" if self.to else path
        return f"{self.to}{path[len(self.path) :]}"
