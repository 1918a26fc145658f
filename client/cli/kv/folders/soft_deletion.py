"""Chooses the request that soft-deletes each secret of a folder. The UI's softDeletion.ts does the same.

Only delete/ can name the previewed version, but it bypasses the rules on data/. A secret is *protected*, and must not
be sent there, if the token has `delete` on the data/ path of a folder above it, but not on its own.
"""

import uuid
from contextlib import suppress
from dataclasses import dataclass, field

from holdfast.client.cli.kv.folders.folder import Folder
from holdfast.client.cli.output.errors import is_denied_by_policies
from holdfast.proto.errors import InvalidArgument, NotFound, PermissionDenied

_PATHS_PER_REQUEST = 1000


@dataclass
class SoftDeletion:
    """Soft-deletes the secrets of a versioned folder."""

    folder: Folder
    _may_delete: dict[str, bool] = field(default_factory=dict)
    """Whether the token has `delete` on a data/ path, where that is known. A folder's path ends in a slash."""

    def find_protected(self, names: list[str]) -> set[str]:
        """Ask for the token's capabilities, and return the names that are known to be protected."""
        paths = sorted({path for name in names for path in (self._path(name), *self._parents(name))})
        with suppress(PermissionDenied, InvalidArgument):  # the token may lack the default policy
            for start in range(0, len(paths), _PATHS_PER_REQUEST):
                batch = paths[start : start + _PATHS_PER_REQUEST]
                granted = self.folder.client.logical.write("sys/capabilities-self", {"paths": batch}).data or {}
                for path in granted.keys() & batch:
                    self._may_delete[path] = not {"delete", "root"}.isdisjoint(granted[path])
        return {
            name
            for name in names
            if self._may_delete.get(self._path(name)) is False and any(map(self._may_delete.get, self._parents(name)))
        }

    def delete(self, name: str, versions: list[int]) -> None:
        """Delete the previewed version or, if the secret may be protected, let the server decide on data/."""
        location = self.folder.locate(name)
        if self._may_delete.get(self._path(name)) or not any(map(self._may_delete_below, self._parents(name))):
            with suppress(PermissionDenied):  # a policy may grant only the deletion of the current version
                self.folder.client.kv.delete(location.name, versions, mount=location.mount)
                return
        self.folder.client.kv.delete(location.name, mount=location.mount)

    def _may_delete_below(self, parent: str) -> bool:
        """If the capabilities are unknown, find out by deleting a name that does not exist, which changes nothing."""
        if parent not in self._may_delete:
            is_denied = False
            try:
                with suppress(NotFound, InvalidArgument):
                    self.folder.client.logical.delete(f"{parent}permission-check-{uuid.uuid4()}")
            except PermissionDenied as error:
                is_denied = is_denied_by_policies(error)
            self._may_delete[parent] = not is_denied
        return self._may_delete[parent]

    def _path(self, name: str) -> str:
        return self.folder.locate(name).api_path("data")

    def _parents(self, name: str) -> list[str]:
        """Return the data/ path of each folder above a secret, from the nearest to the mount's root."""
        location = self.folder.locate(name)
        segments = [f"{location.mount}/data", *location.name.split("/")]
        return ["/".join(segments[:end]) + "/" for end in range(len(segments) - 1, 0, -1)]
