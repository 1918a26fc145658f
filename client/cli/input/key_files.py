"""Reads the public keys that flags name."""

from pathlib import Path

from holdfast.client.local_errors import LocalError
from holdfast.common.blank_lists import is_blank_list
from holdfast.common.openpgp import decode_key_file

_PGP_FILE_BYTES_MAX = 64 * 1024


def split_recipients(names: str, flag: str) -> list[str]:
    """Split a comma-separated list of recipients. Raises LocalError for a blank one, which would encrypt nothing."""
    if is_blank_list(names):
        raise LocalError(
            "the list of keys to encrypt to has only blank entries. Check the variables in it. Nothing was done.",
            field=flag,
        )
    return [name for part in names.split(",") if (name := part.strip())]


def read_key_files(names: str) -> list[str]:
    """Read comma-separated key files. ASCII files are returned as they are, and binary files as base64."""
    keys = []
    for name in split_recipients(names, "-pgp-keys"):
        try:
            raw = Path(name.removeprefix("@")).read_bytes()
        except OSError as error:
            raise LocalError(f"cannot read {name}: {error.strerror}.", field="-pgp-keys") from None
        if len(raw) > _PGP_FILE_BYTES_MAX:
            raise LocalError(f"{name} is too large for a public key.", field="-pgp-keys")
        keys.append(decode_key_file(raw, name, LocalError))
    return keys
