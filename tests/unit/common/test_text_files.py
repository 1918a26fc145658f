"""Every reader of a user's text file accepts UTF-8 as any editor saves it, and names a file in another encoding."""

import io
from collections.abc import Callable
from pathlib import Path

import pytest

from holdfast.client.cli.commands import agent, policy, ssh
from holdfast.client.cli.input.data import parse_data
from holdfast.client.cli.input.key_files import read_key_files
from holdfast.client.cli.operator import drill
from holdfast.client.migration.accepted import read_accepted
from holdfast.cluster.seal.providers.credentials import read_secret
from holdfast.common import references
from holdfast.common.text_files import decode_lines
from holdfast.common.token_helper import find_token_helper
from holdfast.proto.errors import HoldfastError, InvalidArgument
from holdfast.server import config_file
from holdfast.server.config import ConfigError
from holdfast.server.join import command as join

type Reader = Callable[[Path], object]


def read_value(file: Path) -> str:
    return parse_data([f"a=@{file}"], read_input=str).fields["a"]


def read_helper(file: Path) -> object:
    helper = find_token_helper({"VAULT_CONFIG_PATH": str(file)}, file.parent, caution=print, error=InvalidArgument)
    return helper and helper.program


READERS: dict[str, tuple[Reader, str]] = {
    "document": (lambda file: parse_data([f"@{file}"], read_input=str, file_format="env").fields, "A=1\nB=2"),
    "policy": (lambda file: policy._read(str(file)), 'path "a" {}'),
    "agent": (agent._read, 'pid_file = "a"'),
    "ssh key": (ssh._read_public_key, "ssh-ed25519 AAAA"),
    "OpenPGP key": (lambda file: read_key_files(str(file)), "-----BEGIN PGP PUBLIC KEY BLOCK-----"),
    "drill": (drill._shape_from_file, "seal: {quorum_loss_grace: 20s}"),
    "accepted": (read_accepted, "0123456789ab"),
    "token helper": (read_helper, 'token_helper = "/bin/helper"'),
    "reference": (lambda file: references.resolve(f"file://{file}"), "value"),
    "seal credential": (lambda file: read_secret(file=str(file)), "1234"),
    "node": (config_file._read_text, "node_id: a"),
    "join token": (lambda file: join._read_argument(f"@{file}"), "token"),
}


@pytest.fixture
def file(tmp_path: Path) -> Path:
    file = tmp_path / "given.txt"
    file.touch(0o600)
    return file


@pytest.mark.parametrize("kind", READERS)
def test_mark_and_line_endings_change_nothing(kind: str, file: Path) -> None:
    read, text = READERS[kind]
    file.write_text(f"{text}\n# für\n", "utf-8")
    expected = read(file)
    for newline in ("\n", "\r\n", "\r"):
        file.write_text(f"{text}\n# für\n", "utf-8-sig", newline=newline)
        assert read(file) == expected


@pytest.mark.parametrize("kind", [*READERS, "value"])
def test_another_encoding_is_rejected_with_the_files_name(kind: str, file: Path) -> None:
    read, text = READERS.get(kind, (read_value, "secret"))
    for content in (*map(text.encode, ("utf-16", "utf-16-le", "utf-16-be")), f"{text}\n# für\n".encode("latin-1")):
        file.write_bytes(content)
        with pytest.raises(
            (HoldfastError, ConfigError, ValueError), match=r"given\.txt is not UTF-8.*Save it as UTF-8"
        ):
            read(file)


@pytest.mark.parametrize("value", ["\ufeffa", "a\r\nb\r\n", "a\rb", "a\n", "a\n\n", " ä "])
def test_value_keeps_its_bytes(value: str, file: Path) -> None:
    file.write_bytes(value.encode())
    assert read_value(file) == value


def test_error_counts_lines_and_not_their_parts() -> None:
    file = io.BytesIO(b"a long line\r\nb\xe4\n")
    with pytest.raises(ValueError, match="line 2"):
        list(decode_lines(file, "file", chars_max=4))
    assert not file.closed
