"""Client settings: sources, validation, token redaction and token file permissions."""

import stat
from dataclasses import replace
from pathlib import Path
from unittest import mock

import pytest

from holdfast.client import ClientConfig, LocalError
from holdfast.client.config import TOKEN_FILE_NAME, parse_address, read_token_file, write_token_file
from holdfast.client.transport.channels import credentials


@pytest.mark.parametrize(
    ("written", "meant"),
    [
        ("127.0.0.1:8200", "127.0.0.1:8200"),
        ("https://vault.example.net:9000/", "vault.example.net:9000"),
        ("https://vault.example.net", "vault.example.net:8200"),
        ("node-1", "node-1:8200"),
        ("[::1]:8200", "[::1]:8200"),
        ("https://[fe80::1]", "[fe80::1]:8200"),
    ],
)
def test_common_address_formats_are_accepted(written: str, meant: str) -> None:
    assert parse_address(written) == meant


@pytest.mark.parametrize(
    "written", ["ftp://a:1", "a:0", "a:70000", "a:b", "a/b", "a b", "user@host:1", "::1", "https://"]
)
def test_invalid_address_is_rejected(written: str) -> None:
    with pytest.raises(LocalError) as raised:
        parse_address(written)
    assert raised.value.field == "addresses"


def test_holdfast_variables_override_vault_variables_and_empty_means_unset(tmp_path: Path) -> None:
    environment = {
        "HOLDFAST_ADDR": "a:1, https://b:2,a:1",
        "VAULT_ADDR": "c:3",
        "HOLDFAST_TOKEN": "",
        "VAULT_TOKEN": "hvs.vault",
        "VAULT_CACERT": "/ca.pem",
        "HOLDFAST_CLIENT_TIMEOUT": "1m30s",
        "VAULT_MAX_RETRIES": "3",
        "HOLDFAST_TLS_SERVER_NAME": "node",
    }
    config = ClientConfig.from_environment(environment, home=tmp_path)
    assert config.targets == ("a:1", "b:2")
    assert config.token == "hvs.vault"
    assert config.ca_file == Path("/ca.pem")
    assert (config.timeout_s, config.max_retries, config.tls_server_name) == (90.0, 3, "node")
    assert ClientConfig.from_environment(environment, home=tmp_path, addresses="d:4").targets == ("d:4",)


def test_default_address_is_local_node(tmp_path: Path) -> None:
    assert ClientConfig.from_environment({}, home=tmp_path) == ClientConfig()


@pytest.mark.parametrize(
    "environment",
    [
        {"HOLDFAST_CLIENT_TIMEOUT": "soon"},
        {"HOLDFAST_CLIENT_TIMEOUT": "0"},
        {"HOLDFAST_MAX_RETRIES": "-1"},
        {"HOLDFAST_CLIENT_CERT": "/a.pem"},
        {"HOLDFAST_ADDR": ","},
        {"HOLDFAST_TOKEN": "two words"},
        {"HOLDFAST_NAMESPACE": "two words"},
        {"VAULT_NAMESPACE": "ü"},
        {"HOLDFAST_WRAP_TTL": "500ms"},
        {"HOLDFAST_WRAP_TTL": "soon"},
    ],
)
def test_invalid_setting_is_local_error(environment: dict[str, str], tmp_path: Path) -> None:
    with pytest.raises(LocalError):
        ClientConfig.from_environment(environment, home=tmp_path)


def test_wrap_ttl_is_read_from_either_variable(tmp_path: Path) -> None:
    for environment, seconds in (({"HOLDFAST_WRAP_TTL": "5m"}, 300), ({"VAULT_WRAP_TTL": "90"}, 90), ({}, 0)):
        assert ClientConfig.from_environment(environment, home=tmp_path).wrap_ttl_s == seconds


def test_a_namespace_is_read_from_either_variable_and_root_is_none(tmp_path: Path) -> None:
    for environment, namespace in (
        ({"HOLDFAST_NAMESPACE": "/team/web/"}, "team/web"),
        ({"VAULT_NAMESPACE": "team", "HOLDFAST_NAMESPACE": ""}, "team"),
        ({"VAULT_NAMESPACE": "root"}, ""),
        ({}, ""),
    ):
        assert ClientConfig.from_environment(environment, home=tmp_path).namespace == namespace


def test_a_stored_token_is_private_and_is_used_when_no_other_is_given(tmp_path: Path) -> None:
    path = tmp_path / TOKEN_FILE_NAME
    write_token_file(path, "hvs.first")
    write_token_file(path, " hvs.stored\n")
    assert stat.S_IMODE(path.stat().st_mode) == 0o600
    assert [child.name for child in tmp_path.iterdir()] == [TOKEN_FILE_NAME]
    assert ClientConfig.from_environment({}, home=tmp_path).token == "hvs.stored"
    assert ClientConfig.from_environment({"HOLDFAST_TOKEN": "hvs.other"}, home=tmp_path).token == "hvs.other"


@pytest.mark.parametrize("mode", [0o640, 0o604, 0o660, 0o644, 0o601])
def test_token_file_with_insecure_permissions_is_not_used(mode: int, tmp_path: Path) -> None:
    path = tmp_path / TOKEN_FILE_NAME
    write_token_file(path, "hvs.stored")
    path.chmod(mode)
    with pytest.raises(LocalError, match="chmod 600") as raised:
        ClientConfig.from_environment({}, home=tmp_path)
    assert "hvs" not in str(raised.value)


def test_invalid_token_file_is_rejected_or_ignored(tmp_path: Path) -> None:
    assert read_token_file(tmp_path / "absent") == ""
    path = tmp_path / TOKEN_FILE_NAME
    path.mkdir()
    with pytest.raises(LocalError):
        read_token_file(path)
    path.rmdir()
    path.touch(0o600)
    assert read_token_file(path) == ""
    path.write_bytes(b"\xff\xfe")
    with pytest.raises(LocalError):
        read_token_file(path)


def test_a_token_file_that_cannot_be_written_is_a_local_error(tmp_path: Path) -> None:
    with pytest.raises(LocalError):
        write_token_file(tmp_path / "absent" / "file", "hvs.x")


def test_address_without_port_gets_default_port() -> None:
    assert [parse_address("https://node-4/"), parse_address("node-4", 8201)] == ["node-4:8200", "node-4:8201"]


def test_ca_precedence_is_file_then_pem_then_directory(tmp_path: Path) -> None:
    def pem(body: str) -> str:
        return f"-----BEGIN CERTIFICATE-----\n{body}\n-----END CERTIFICATE-----"

    (tmp_path / "directory").mkdir()
    (tmp_path / "directory/ca.pem").write_text(pem("directory"))
    (tmp_path / "ca.pem").write_text(pem("file"))
    environment = {"VAULT_CACERT": f"{tmp_path}/ca.pem", "VAULT_CACERT_BYTES": pem("text")}
    environment["VAULT_CAPATH"] = f"{tmp_path}/directory"
    for variable, source in zip(list(environment), ("file", "text", "directory"), strict=True):
        with mock.patch("grpc.ssl_channel_credentials") as create:
            credentials(ClientConfig.from_environment(environment, home=tmp_path))
        assert create.call_args.kwargs["root_certificates"].decode().strip() == pem(source)
        del environment[variable]
    with pytest.raises(LocalError, match="no PEM certificate"):
        ClientConfig.from_environment({"VAULT_CACERT_BYTES": "ca.pem"}, home=tmp_path)


def test_only_an_http_address_is_used_without_tls() -> None:
    config = replace(ClientConfig(addresses="HTTP://a:1/,https://b:2,c:3,http://c:3"), token="t")
    assert [config.url(target) for target in config.targets] == ["http://a:1", "https://b:2", "https://c:3"]


def test_tls_files_may_be_strings() -> None:
    config = ClientConfig(ca_file="ca.crt", client_cert_file="me.crt", client_key_file="me.key")
    assert config == ClientConfig(
        ca_file=Path("ca.crt"), client_cert_file=Path("me.crt"), client_key_file=Path("me.key")
    )
    with pytest.raises(LocalError, match="ca_file is empty"):
        ClientConfig(ca_file="")
