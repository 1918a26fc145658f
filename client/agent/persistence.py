"""`cache.persist`: an encrypted file through which an init container hands its token and leases to the sidecar.

The key is derived from the pod's service account token and is not stored, so the file alone reveals nothing.
"""

import base64
import hmac
import logging
import os
from collections.abc import Mapping
from pathlib import Path
from typing import Any

from holdfast.client.agent import files
from holdfast.client.agent.proxy.settings import PersistSettings
from holdfast.client.local_errors import LocalError
from holdfast.client.renewal.methods import POD_TOKEN
from holdfast.common import json_codec
from holdfast.common.file_kinds import is_directory

log = logging.getLogger("holdfast.agent")

FILE_NAME = "holdfast-agent-cache"

_FORMAT = b"holdfast agent cache 1"
_SALT_BYTES = 32
_NONCE = bytes(12)  # each file has its own salt, and so its own key


class PersistentCache:
    """The cache file. A failure is only logged, unless `exit_on_err` is set."""

    def __init__(self, settings: PersistSettings) -> None:
        self._settings = settings
        self._path = Path(settings.path) / FILE_NAME
        self._saved = ""
        self._enabled = True

    def load(self) -> Mapping[str, Any] | None:
        """Return the saved state, if there is any. Raises LocalError with `exit_on_err`."""
        try:
            self._cipher(b"")
            if not is_directory(self._path.parent):
                raise LocalError(f"{self._path.parent} is not a directory.")
        except LocalError as error:
            self._enabled = False
            self._report(error.message)
            return None
        from cryptography.exceptions import InvalidTag

        try:
            content = base64.b64decode(self._path.read_bytes())
            plaintext = self._cipher(content[:_SALT_BYTES]).decrypt(_NONCE, content[_SALT_BYTES:], None)
        except FileNotFoundError:
            return None
        except OSError, ValueError, InvalidTag:
            self._report(f"{self._path} is unreadable or damaged, or was written with another service account token.")
            return None
        state: Mapping[str, Any] = json_codec.loads(plaintext)
        return state

    def imported(self) -> None:
        """Remove the file after its state was taken over, and stop saving, unless `keep_after_import` is set."""
        if not self._settings.keep_after_import:
            self._enabled = False
            try:
                self._path.unlink(missing_ok=True)
            except OSError as error:
                log.warning("cache.persist: cannot remove %s: %s", self._path, error.strerror)

    def save(self, state: Mapping[str, Any]) -> None:
        """Replace the file if the state has changed."""
        if not self._enabled or (text := json_codec.dumps(state)) == self._saved:
            return
        salt = os.urandom(_SALT_BYTES)
        try:
            content = salt + self._cipher(salt).encrypt(_NONCE, text.encode(), None)
            files.write(self._path, base64.b64encode(content).decode(), mode=0o600)
        except LocalError as error:
            log.error("cache.persist: %s", error.message)
        else:
            self._saved = text

    def _cipher(self, salt: bytes) -> Any:
        try:
            from cryptography.hazmat.primitives.ciphers.aead import AESGCM
        except ImportError:
            raise LocalError("encrypting the cache needs a package: pip install cryptography.") from None
        path = Path(self._settings.token_file or POD_TOKEN)
        try:
            token = path.read_bytes().strip()
        except OSError as error:
            raise LocalError(f"cannot read the service account token {path}: {error.strerror}.") from None
        if not token:
            raise LocalError(f"the service account token {path} is empty.")
        return AESGCM(hmac.digest(token, _FORMAT + salt, "sha256"))

    def _report(self, problem: str) -> None:
        if self._settings.exits:
            raise LocalError(f"cache.persist: {problem}", field="config")
        log.warning("cache.persist: %s New leases are obtained.", problem)
