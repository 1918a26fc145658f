"""Obtains the keys of a Vault snapshot: unseal keys from prompts, standard input or files, or an auto-unseal key."""

import sys
from collections.abc import Sequence
from pathlib import Path

from holdfast.client.cli.app import App, hidden
from holdfast.client.cli.commands.server import find_holdfastd
from holdfast.client.migration.snapshot.auto_unseal import SEAL_TYPES, AutoUnseal
from holdfast.client.migration.snapshot.errors import SnapshotError
from holdfast.client.migration.snapshot.seals import Seal, SealConfig, ShamirSeal
from holdfast.client.migration.snapshot.unseal_keys import parse_key, parse_keys
from holdfast.common.text_files import decode_text

_INPUT_BYTES_MAX = 256 * 1024
_PROMPT_MISTAKES_MAX = 3


def read_key_files(files: Sequence[Path]) -> list[bytes]:
    """Return the unseal keys in all files."""
    keys = []
    for file in files:
        try:
            with file.open("rb") as stream:
                content = stream.read(_INPUT_BYTES_MAX + 1)
        except OSError as error:
            # Without the name, which may be a key that was passed by mistake.
            raise SnapshotError(f"cannot read a file given with -unseal-key-file: {error.strerror}.") from None
        keys += _parse(content, str(file))
    return keys


def choose_seal(app: App, config: SealConfig, key_files: Sequence[Path], seal_config: Path | None) -> Seal:
    """Return the seal that decrypts a snapshot with this seal configuration."""
    if config.type == "shamir":
        if seal_config is not None:
            raise SnapshotError(
                "the snapshot is from a Vault without auto-unseal: omit -seal-config, and enter its unseal keys."
            )
        if key_files:
            keys = read_key_files(key_files)
        elif app.interactive:
            keys = _prompt_for_keys(app, config.threshold)
        else:
            keys = _parse(sys.stdin.buffer.read(_INPUT_BYTES_MAX + 1), "standard input")
        return ShamirSeal(keys, config.threshold)
    if config.type not in SEAL_TYPES:
        raise SnapshotError(
            f"the snapshot is from a Vault with a {config.type} seal, and only these seals are supported: shamir,"
            f" {', '.join(SEAL_TYPES)}. Migrate Vault's seal with `vault operator unseal -migrate`, and take a new"
            " snapshot."
        )
    if seal_config is None:
        raise SnapshotError(
            f"the snapshot is from a Vault with {config.type} auto-unseal, and recovery keys cannot decrypt it."
            " Pass Vault's configuration file with -seal-config, on a machine that can use the seal's key."
        )
    return AutoUnseal(find_holdfastd(), seal_config, config.type)


def _parse(content: bytes, source: str) -> list[bytes]:
    if len(content) > _INPUT_BYTES_MAX:
        raise SnapshotError(f"{source} is too large to be a list of unseal keys.")
    return parse_keys(decode_text(content, source, SnapshotError), source)


def _prompt_for_keys(app: App, threshold: int) -> list[bytes]:
    """Prompt until there are enough keys. A mistake does not discard the keys that other people have entered."""
    keys: list[bytes] = []
    mistakes = 0
    while len(keys) < threshold:
        try:
            key = parse_key(hidden(f"Vault unseal key {len(keys) + 1} of {threshold} (will be hidden): "), "the input")
            if key in keys:
                raise SnapshotError("this unseal key was already entered.")
            keys.append(key)
        except SnapshotError as error:
            mistakes += 1
            if mistakes == _PROMPT_MISTAKES_MAX:
                raise
            app.caution(error.message)
    return keys
