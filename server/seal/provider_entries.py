"""This node's credentials for the auto-unseal providers.

A provider can be added while the cluster runs, and that must not require a restart. The `seal.providers` section is
therefore reloaded when node.yaml changes. Other settings are read only at startup.
"""

from collections.abc import Callable, Mapping
from contextlib import suppress
from pathlib import Path

import structlog

from holdfast.cluster.seal.providers.credentials import Credentials
from holdfast.common.path_threads import call_for_path
from holdfast.server.config import ConfigError
from holdfast.server.config_file import load

_TIMEOUT_S = 1.0

_log = structlog.stdlib.get_logger(__name__)


class ProviderEntries:
    """Looks up provider credentials, and reloads them when node.yaml changes.

    If the changed file is invalid, the error is logged and the current credentials remain in use.

    entries: the credentials at startup.
    file: the node.yaml to reload, or None.
    """

    def __init__(self, entries: Mapping[str, Credentials], file: Path | None) -> None:
        self._entries = entries
        self._file = file
        self._seen: tuple[int, int, int] | None = None
        self._call(self._note_stamp)

    def __call__(self, name: str) -> Credentials | None:
        """Return a provider's credentials, or None."""
        self._call(self._reread)
        return self._entries.get(name)

    def _call(self, function: Callable[[], None]) -> None:
        """Run a function that uses the file in the file's thread. If that hangs, the current credentials remain."""
        if self._file is not None:
            with suppress(TimeoutError):
                call_for_path(("configuration", self._file), function, _TIMEOUT_S)

    def _note_stamp(self) -> None:
        self._seen = self._stamp()

    def _reread(self) -> None:
        stamp = self._stamp()
        if self._file is not None and stamp not in (self._seen, None):
            self._seen = stamp
            try:
                self._entries = load(self._file).seal.providers
            except ConfigError as error:
                _log.warning("seal_providers_not_reread", message=str(error))

    def _stamp(self) -> tuple[int, int, int] | None:
        if self._file is None:
            return None
        try:
            status = self._file.stat()
        except OSError:
            return None
        return status.st_mtime_ns, status.st_size, status.st_ino
