"""The token helper of Vault's command: a program, named in `~/.vault`, that keeps the token instead of a file."""

import os
import subprocess
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from pathlib import Path

from holdfast.common.hcl.lexer import HclError
from holdfast.common.hcl.parser import parse
from holdfast.common.text_files import decode_text
from holdfast.proto.errors import HoldfastError, InvalidArgument

_KEY = "token_helper"


@dataclass(frozen=True)
class TokenHelper:
    """A helper program. It shares standard error, and has no time limit, because it may prompt."""

    program: Path
    environment: Mapping[str, str] = field(repr=False)
    error: type[HoldfastError]
    """What the methods raise."""

    def get(self) -> str:
        """Return the helper's output, which is the token or empty."""
        return self._run("get", "")

    def store(self, token: str) -> None:
        """Replace the stored token."""
        self._run("store", token)

    def _run(self, operation: str, token: str) -> str:
        try:
            result = subprocess.run(  # noqa: S603  the user's own configuration names the program
                [str(self.program), operation],
                input=token.encode(),
                stdout=subprocess.PIPE,
                env=self.environment,
                check=False,
            )
        except OSError as problem:
            raise self.error(f"cannot run the token helper {self.program}: {problem.strerror}.") from None
        if result.returncode:
            raise self.error(f"the token helper {self.program} failed to {operation} the token.", field="token")
        return result.stdout.decode(errors="replace")


def find_token_helper(
    environment: Mapping[str, str], home: Path, *, caution: Callable[[str], None], error: type[HoldfastError]
) -> TokenHelper | None:
    """Return the helper that `~/.vault` or VAULT_CONFIG_PATH names, if any.

    caution: is called with a warning for each unknown key, which may be a misspelling.
    error: what this function and the helper raise.
    """
    config = Path(os.path.expanduser(environment.get("VAULT_CONFIG_PATH") or home / ".vault"))
    try:
        text = decode_text(config.read_bytes(), config, error)
    except FileNotFoundError, IsADirectoryError:
        return None
    except OSError as problem:
        raise error(f"cannot read {config}: {problem.strerror}.") from None
    try:
        items = parse(text).items
    except HclError, InvalidArgument:
        raise error(f'{config} is not valid HCL. It should be empty, or {_KEY} = "PATH".') from None
    for key in dict.fromkeys(item.key for item in items if item.key != _KEY):
        caution(f"{config} has the unknown key {key!r}, which is ignored. Without {_KEY}, the token is in a file.")
    programs = [item.value.value for item in items if item.key == _KEY]
    return TokenHelper(Path(str(programs[-1])).absolute(), environment, error) if programs and programs[-1] else None
