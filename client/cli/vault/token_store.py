"""The token that Vault's command stores: in `~/.vault-token`, or through a token helper."""

from __future__ import annotations

from collections.abc import Mapping
from pathlib import Path

from holdfast.client.config import TOKEN_BYTES_MAX, write_token_file
from holdfast.client.local_errors import LocalError
from holdfast.proto.errors import InvalidArgument

_FILE_NAME = ".vault-token"
_CONFIG_NAME = ".vault"


class TokenStore:
    """Reads and stores the token. The constructor and the methods raise LocalError.

    environment: for the helper. Its VAULT_ADDR names the server, because helpers keep one token for each.
    """

    def __init__(self, environment: Mapping[str, str], home: Path) -> None:
        self._environment = environment
        self._file = home / _FILE_NAME
        self._helper = _find_helper(Path(environment.get("VAULT_CONFIG_PATH") or home / _CONFIG_NAME).expanduser())

    def get(self) -> str:
        """Return the stored token, or an empty string."""
        if self._helper is not None:
            return self._run_helper("get", "").strip()
        try:
            with self._file.open("rb") as file:
                return file.read(TOKEN_BYTES_MAX + 1).decode("utf-8-sig", "replace").strip()
        except FileNotFoundError:
            return ""
        except OSError as problem:
            raise LocalError(f"cannot read the token file {self._file}: {problem.strerror}.", field="token") from None

    def store(self, token: str) -> None:
        """Replace the stored token."""
        if self._helper is None:
            write_token_file(self._file, token, end="")
        else:
            self._run_helper("store", token)

    def _run_helper(self, operation: str, token: str) -> str:
        """Return the helper's output. It shares standard error, and has no time limit, because it may prompt."""
        import subprocess

        try:
            result = subprocess.run(  # noqa: S603  the user's own configuration names the program
                [str(self._helper), operation],
                input=token.encode(),
                stdout=subprocess.PIPE,
                env=self._environment,
                check=False,
            )
        except OSError as problem:
            raise LocalError(f"cannot run the token helper {self._helper}: {problem.strerror}.") from None
        if result.returncode:
            raise LocalError(f"the token helper {self._helper} failed to {operation} the token.", field="token")
        return result.stdout.decode(errors="replace")


def _find_helper(config: Path) -> Path | None:
    """Return the `token_helper` of the command's configuration file, if it has one."""
    try:
        text = config.read_text(errors="replace")
    except (FileNotFoundError, IsADirectoryError):
        return None
    except OSError as problem:
        raise LocalError(f"cannot read {config}: {problem.strerror}.") from None
    from holdfast.common.hcl.lexer import HclError
    from holdfast.common.hcl.parser import parse

    try:
        helpers = [item.value.value for item in parse(text).items if item.key == "token_helper"]
    except (HclError, InvalidArgument):
        raise LocalError(f'{config} is not valid HCL. It should be empty, or token_helper = "PATH".') from None
    return Path(str(helpers[-1])).absolute() if helpers and helpers[-1] else None
