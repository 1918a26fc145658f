"""The token that Vault's command stores: in `~/.vault-token`, or through a token helper."""

import os
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import TYPE_CHECKING

from holdfast.client.config import TOKEN_BYTES_MAX, checked_token, write_token_file
from holdfast.client.local_errors import LocalError
from holdfast.common.text_files import decode_text

if TYPE_CHECKING:
    from holdfast.common.token_helper import TokenHelper

_FILE_NAME = ".vault-token"
_CONFIG_NAME = ".vault"


class TokenStore:
    """Reads and stores the token. The constructor and the methods raise LocalError.

    environment: for the helper. Its VAULT_ADDR names the server, because helpers keep one token for each.
    caution: prints a warning.
    """

    def __init__(self, environment: Mapping[str, str], home: Path, caution: Callable[[str], None]) -> None:
        self._file = home / _FILE_NAME
        self._caution = caution
        self._helper: TokenHelper | None = None
        if environment.get("VAULT_CONFIG_PATH") or os.path.exists(home / _CONFIG_NAME):
            from holdfast.common.token_helper import find_token_helper

            self._helper = find_token_helper(environment, home, caution=caution, error=LocalError)

    def get(self) -> str:
        """Return the stored token, or an empty string. A command that needs no token works despite a malformed one."""
        text = (self._read_file() if self._helper is None else self._helper.get()).strip()
        try:
            return text and checked_token(text)
        except LocalError:
            self._caution("the stored token is malformed, so it is not used. Log in again.")
            return ""

    def store(self, token: str) -> None:
        """Replace the stored token."""
        if self._helper is None:
            write_token_file(self._file, token, end="")
        else:
            self._helper.store(token)

    def _read_file(self) -> str:
        try:
            with self._file.open("rb") as file:
                return decode_text(file.read(TOKEN_BYTES_MAX + 1), self._file)
        except FileNotFoundError:
            return ""
        except ValueError as problem:
            self._caution(f"the stored token is not used: {problem}")
            return ""
        except OSError as problem:
            raise LocalError(f"cannot read the token file {self._file}: {problem.strerror}.", field="token") from None
