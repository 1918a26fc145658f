"""Predicts the versions that a write drops because of `max_versions`. A test compares it with the engine."""

from functools import cached_property
from typing import Any

from holdfast.client.cli.app import App
from holdfast.client.cli.kv.folders.folder import Folder
from holdfast.client.cli.requests.cluster_settings import ask_vault_mode
from holdfast.proto.errors import PermissionDenied

_RETAINED_DEFAULT = 10
_RETAINED_MAX = 10_000


class Retention:
    """The retention rules of a folder's mount."""

    def __init__(self, app: App, folder: Folder) -> None:
        self._app = app
        self._folder = folder

    def predict(self, name: str) -> list[int] | None:
        """Return the versions whose data the next write drops, or None if the token may not read the settings."""
        try:
            details = self._folder.read_details(name)
        except PermissionDenied:
            return None
        if (config := self._config) is None:
            return None
        if config.get("azure_vault"):
            return []
        retained = details["max_versions"] or config["max_versions"] or _RETAINED_DEFAULT
        if config["max_versions"] > retained and not details.get("overrides_max_versions") and self._is_vault_mode:
            retained = config["max_versions"]
        newest = details["versions"][-1]["version"]
        return [
            version["version"]
            for version in details["versions"]
            if version["version"] <= newest + 1 - min(retained, _RETAINED_MAX)
            and not version["destroyed"]
            and not _stays_labeled(version, newest)
        ]

    @cached_property
    def _config(self) -> dict[str, Any] | None:
        try:
            return self._folder.client.logical.read(f"{self._folder.location.mount}/config").data
        except PermissionDenied:
            return None

    @cached_property
    def _is_vault_mode(self) -> bool:
        """If no node tells, the mode counts as off, which predicts the larger loss."""
        return bool(ask_vault_mode(self._app.config(), verify=not self._app.skips_verification()))


def _stays_labeled(version: dict[str, Any], newest: int) -> bool:
    """Return whether a stage label retains a version after a write. The labels of the newest two retain nothing."""
    labels = set(version["stages"])
    return bool(labels - {"AWSCURRENT", "AWSPREVIOUS"}) or ("AWSCURRENT" in labels and version["version"] != newest)
