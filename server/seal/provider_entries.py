"""This node's credentials for the auto-unseal providers.

A provider can be added while the cluster runs, and that must not require a restart. The `seal.providers` section is
therefore reloaded when node.yaml changes. Other settings are read only at startup.
"""

from __future__ import annotations

from collections.abc import Mapping
from pathlib import Path

import structlog

from holdfast.cluster.seal.providers.credentials import Credentials
from holdfast.common.path_threads import call_for_path
from holdfast.server.config import ConfigError
from holdfast.server.config_file import load

_log = structlog.stdlib.get_logger("holdfast.server.provider_entries")


class ProviderEntries:
    """Looks up provider credentials, and reloads them when node.yaml changes.

    If the changed file is invalid, the error is logged and the current credentials remain in use.

    entries: the credentials at startup.
    file: the node.yaml to reload, or None.
    """

    def __init__(self, entries: Mapping[str, Credentials], file: Path | None) -> None:
        self._entries = entries
        self._file = file
        self._seen = self._stamp()

    def __call__(self, name: str) -> Credentials | None:
        """Return a provider's credentials, or None."""
        stamp = self._stamp()
        if self._file is not None and stamp not in (self._seen, None):
            self._seen = stamp
            try:
                self._entries = load(self._file).seal.providers
            except ConfigError as error:
                _log.warning("seal_providers_not_reread", message=str(error))
        return self._entries.get(name)

    def _stamp(self) -> tuple[int, int, int] | None:
        if self._file is None:
            return None
        try:
            status = call_for_path(("configuration", self._file), self._file.stat)
        except OSError:  # also if it hangs
            return None
        return status.st_mtime_ns, status.st_size, status.st_ino
