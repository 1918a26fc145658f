"""The node's own record of what the key holders did, for the case that no audit device works."""

import os
from collections.abc import Callable
from pathlib import Path

import msgspec

from holdfast.cluster.runtime import Runtime
from holdfast.common.files import sync_directory
from holdfast.core.plugin.helpers.times import rfc3339
from holdfast.proto.errors import AuditFailed

FILE = "recovery.log"


class RecoveryLog:
    """Appends JSON lines to a file in the data folder, and offers each to the audit devices as an event.

    Only a threshold of key holders can cause an entry, so the file is not rotated.
    event: takes the name and the fields of an audit event.
    """

    def __init__(self, data_dir: Path, event: Callable[..., None], runtime: Runtime) -> None:
        self._path = data_dir / FILE
        self._event = event
        self._runtime = runtime

    def record(self, name: str, **fields: str) -> None:
        """Write an entry durably. Raises AuditFailed."""
        self._event(name, **fields)
        line = msgspec.json.encode({"time": rfc3339(self._runtime.now()), "event": name, **fields}) + b"\n"
        try:
            with open(self._path, "ab", opener=lambda path, flags: os.open(path, flags, 0o600)) as file:
                file.write(line)
                file.flush()
                os.fsync(file.fileno())
            sync_directory(self._path.parent)
        except OSError as error:
            raise AuditFailed(
                f"the leader cannot write to {FILE} in its data folder ({error.strerror}), so it did not accept the"
                " operation token: make that file writable, then retry"
            ) from None
