"""Registers, on the throwaway node, the plugins that replace types which are built into Vault."""

import hashlib
import re
from collections.abc import Sequence
from pathlib import Path

from holdfast.client.local_errors import LocalError
from holdfast.client.sync import Client
from holdfast.proto.errors import FailedPrecondition, InvalidArgument

_ARGUMENT = re.compile(r"((?:auth|database|secret)/[^/=]+)=([^/]+)")


def register_plugins(client: Client, directory: Path | None, arguments: Sequence[str]) -> None:
    """Register each TYPE/NAME=FILE. The node checks the file, and never runs it. Raises LocalError."""
    for argument in arguments:
        if directory is None or (matched := _ARGUMENT.fullmatch(argument)) is None:
            raise LocalError(
                "-plugin takes TYPE/NAME=FILE, where TYPE is auth, database or secret, and FILE is the name of a file"
                " in -plugin-directory.",
                field="plugin",
            )
        plugin, command = matched.groups()
        try:
            with (directory / command).open("rb") as file:
                sha256 = hashlib.file_digest(file, "sha256").hexdigest()
            client.logical.write(f"sys/plugins/catalog/{plugin}", {"command": command, "sha256": sha256})
        except OSError as error:
            raise LocalError(f"cannot read {directory / command}: {error.strerror}.", field="plugin") from None
        except (FailedPrecondition, InvalidArgument) as error:
            raise LocalError(f"cannot register {plugin}: {error.message}.", field="plugin") from None
