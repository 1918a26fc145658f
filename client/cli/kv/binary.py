"""`kv put -binary` and `kv get -binary`. A binary file is a secret whose only key is `value_base64`, as for AWS."""

import base64
import os
import sys
from collections.abc import Mapping
from pathlib import Path
from typing import Any

import click

from holdfast.client.cli.app import App
from holdfast.client.cli.dialects.kv import KvDialect
from holdfast.client.cli.kv.output_file import create_output
from holdfast.client.local_errors import LocalError
from holdfast.common.padded_base64 import decode_padded
from holdfast.proto.errors import FailedPrecondition

_KEY = "value_base64"

BINARY_BYTES_MAX = 767 * 1024
"""The largest file. In base64, it leaves room for the rest of a request of 1 MiB."""


def read_binary(name: str) -> dict[str, Any]:
    """Return the data of the secret that holds a file, or standard input for "-". Raises LocalError."""
    try:
        if name == "-":
            content = sys.stdin.buffer.read(BINARY_BYTES_MAX + 1)
        else:
            with Path(os.path.expanduser(name)).open("rb") as file:
                content = file.read(BINARY_BYTES_MAX + 1)
    except OSError as problem:
        raise LocalError(f"cannot read {name}: {problem.strerror}.", field="binary") from None
    if len(content) > BINARY_BYTES_MAX:
        raise LocalError("the file is larger than 767 KiB, the most that a secret holds in base64.", field="binary")
    return {_KEY: base64.b64encode(content).decode()}


def save_binary(app: App, secret: KvDialect, *, version: int, name: str, force: bool) -> None:
    """Write the file that a secret holds to a private file, or to standard output for "-"."""
    if name == "-" and sys.stdout.isatty():
        raise LocalError("binary data is not printed to a terminal. Name a file, or use a pipe.", field="binary")
    content = _decode(secret.read_data(version))
    if name == "-":
        click.echo(content, nl=False)
        return
    with create_output(name, force=force) as output:
        output.file.write(content)
        output.sync()
        output.keep()
    app.print_message(f"Wrote {len(content):,} bytes to {name}.")


def _decode(data: Mapping[str, Any]) -> bytes:
    try:
        if data.keys() == {_KEY}:
            return decode_padded(data[_KEY])
    except TypeError, ValueError:
        pass
    raise FailedPrecondition(f"the secret is not a binary file, whose only key is {_KEY}. Read it without -binary.")
