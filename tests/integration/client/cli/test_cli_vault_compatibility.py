"""`holdfast` behaves as users and scripts of the Vault CLI expect, against a real node."""

import base64
import json
import shlex
import ssl
import urllib.request
from collections.abc import Callable
from pathlib import Path

import pytest
import yaml
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from support.processes.command import CommandResult, commands
from support.processes.running import Running, eventually

Command = Callable[..., CommandResult]


@pytest.fixture
def address(running: Running) -> str:
    return running.cluster.nodes[0].api_address


@pytest.fixture
def holdfast(running: Running, address: str, tmp_path: Path) -> Command:
    """Runs a command line of words, without a terminal; exit code 0 is expected unless another is given."""
    base = {
        "VAULT_ADDR": f"https://{address}/",
        "VAULT_CACERT": str(running.cluster.ca_file),
        "VAULT_TOKEN": running.token,
    }
    return commands(base, tmp_path)


def as_curl(line: str) -> int:
    """Send the request of a curl command, and return the status."""
    given: dict[str, list[str]] = {}
    _, *words, url = shlex.split(line)
    for flag, value in zip(words[::2], words[1::2], strict=True):
        given.setdefault(flag, []).append(value)
    headers = dict(header.split(": ", 1) for header in given["-H"])
    request = urllib.request.Request(url, given["-d"][0].encode(), headers, method=given["-X"][0])
    with urllib.request.urlopen(request, context=ssl.create_default_context(cafile=given["--cacert"][0])) as answer:
        return int(answer.status)


def test_destructive_commands_do_not_prompt_in_scripts(holdfast: Command) -> None:
    made = holdfast("token create -field=token").out
    holdfast("token revoke", made)
    holdfast("token lookup", made, code=2)
    holdfast("policy write gone -", stdin='path "a" { capabilities = ["read"] }')
    holdfast("policy delete gone")
    assert "gone" not in holdfast("policy list").out
    holdfast("secrets enable -path=gone kv")
    holdfast("secrets disable gone")
    assert "gone/" not in holdfast("secrets list").out


def test_tokens_are_revoked_by_login_path(holdfast: Command) -> None:
    holdfast("auth enable userpass")
    holdfast("write auth/userpass/users/amy password=-", stdin="long enough")
    token = holdfast("login -method=userpass -token-only username=amy password=-", stdin="long enough").out
    holdfast("token lookup", VAULT_TOKEN=token)
    assert "Revoked 1 token." in holdfast("lease revoke -prefix auth/userpass/login/amy").out
    holdfast("token lookup", VAULT_TOKEN=token, code=2)
    assert "nothing was revoked" in holdfast("lease revoke -prefix auth/userpass/login/amy").err


def test_repeated_flag_accumulates_values(holdfast: Command) -> None:
    for number in range(3):
        holdfast("kv put secret/repeated", f"a={number}")
    holdfast("kv destroy -versions=1 -versions=2,3 secret/repeated")
    versions = holdfast("kv metadata get -format=json secret/repeated").json["data"]["versions"]
    assert [version["destroyed"] for version in versions.values()] == [True, True, True]
    holdfast("policy why-denied -policies=default -policies=root secret/data/a")


@pytest.mark.parametrize(
    "line",
    [
        "policy list",
        "secrets list",
        "auth list",
        "token lookup",
        "token create",
        "token capabilities secret/data/w",
        "kv get secret/w",
        "kv put secret/w a=2",
        "kv list secret",
        "kv metadata get secret/w",
        "read secret/data/w",
    ],
)
def test_wrapped_response_prints_wrapping_token(holdfast: Command, line: str) -> None:
    holdfast("kv put secret/w a=1")
    assert "\nwrapping_token " in holdfast(line, VAULT_WRAP_TTL="60").out
    told = holdfast(line, "-format=json", VAULT_WRAP_TTL="60").json["wrap_info"]
    assert told["ttl"] == 60
    assert holdfast("unwrap -format=json", told["token"]).json["request_id"]


def test_token_create_applies_its_flags(holdfast: Command) -> None:
    made = holdfast("token create -renewable=false -id=chosen -policy=no-such -format=json").json
    assert (made["auth"]["client_token"], made["auth"]["renewable"]) == ("chosen", False)
    assert "no-such" in made["warnings"][0]
    assert "policy 'no-such' does not exist" in holdfast("token create -policy=no-such").err
    assert holdfast("token lookup -format=json", VAULT_TOKEN="chosen").json["data"]["display_name"] == "token"
    assert "a token with this id already exists" in holdfast("token create -id=chosen", code=2).err
    assert "'.'" in holdfast("token create -id=a.b", code=2).err
    holdfast("policy write making -", stdin='path "auth/token/create" { capabilities = ["update"] }')
    making = holdfast("token create -field=token -policy=making").out
    assert "only a token with the root policy" in holdfast("token create -id=x", VAULT_TOKEN=making, code=2).err
    assert "allows nothing" in holdfast("policy write empty -", stdin="# later").err


def test_json_output_has_vault_fields(holdfast: Command, running: Running, tmp_path: Path) -> None:
    usual = {"request_id", "lease_id", "lease_duration", "renewable", "data", "warnings"}
    put = holdfast("kv put -format=json secret/j a=1").json
    assert put["data"]["deletion_time"] == ""
    looked_up = holdfast("token lookup -format=json").json
    assert looked_up["data"]["policies"] == ["root"]
    got = holdfast("kv get -format=json secret/j").json
    for answer in (put, got, looked_up, holdfast("read -format=json secret/data/j").json):
        assert answer.keys() >= usual
    assert holdfast("kv get -format=json -field=data secret/j").json == {"a": "1"}
    logged_in = holdfast("login -format=json", running.token)
    assert logged_in.json["auth"]["client_token"] == running.token
    assert "overrides the stored token" in logged_in.err
    assert holdfast("login -no-print", running.token, VAULT_TOKEN="").out == ""
    assert (tmp_path / ".holdfast-token").read_text().strip() == running.token


def test_numbers_and_strings_round_trip(holdfast: Command) -> None:
    given = '{"price": 3.10, "long": 0.12345678901234567890123, "text": "17e3"}'
    holdfast("kv put secret/n -", stdin="\ufeff" + given)
    shown = holdfast("kv get -format=json -field=data secret/n").out
    assert json.loads(shown, parse_float=str) == json.loads(given, parse_float=str)
    assert "text: '17e3'" in holdfast("kv get -format=yaml secret/n").out
    assert yaml.safe_load(holdfast("kv get -format=yaml -field=data secret/n").out)["price"] == 3.1
    assert holdfast("kv get -field=price secret/n").out == "3.10"
    holdfast("kv patch secret/n more=1")
    assert holdfast("kv get -version=0 -field=price secret/n").out == "3.10"
    holdfast("write cubbyhole/list a=1 a=2")
    assert json.loads(holdfast("read -field=a cubbyhole/list").out) == ["1", "2"]


def test_kv_default_mount_path_and_path_hints_match_vault(holdfast: Command) -> None:
    assert "at kv-v2/" in holdfast("secrets enable kv-v2").out
    assert "version=2" in holdfast("secrets enable -path=plain kv").out
    assert "version=1" in holdfast("secrets enable -path=one -version=1 kv").out
    for verb, command in (("write", "put"), ("read", "get"), ("delete", "delete"), ("list", "list")):
        data = ["a=1"] if verb == "write" else []
        assert f"holdfast kv {command} secret/foo" in holdfast(f"{verb} secret/foo", *data, code=2).err
    holdfast("read one/foo", code=2)


def test_metadata_patch_uses_patch_capability_or_read_and_write(holdfast: Command) -> None:
    holdfast("kv put secret/m a=1")
    holdfast("kv metadata put -custom-metadata=a=1 -custom-metadata=b=2 secret/m")
    rule = 'path "secret/metadata/m" {{ capabilities = [{}] }}'
    holdfast("policy write patching -", stdin=rule.format('"patch"'))
    holdfast("policy write writing -", stdin=rule.format('"read", "update"'))
    for number, policy in enumerate(("patching", "writing"), 3):
        token = holdfast(f"token create -field=token -policy={policy}").out
        flags = f"-max-versions={number} -cas-required=true -delete-version-after=1h"
        line = f"kv metadata patch {flags} -custom-metadata=c={number} -remove-custom-metadata=a secret/m"
        holdfast(line, VAULT_TOKEN=token)
        data = holdfast("kv metadata get -format=json secret/m").json["data"]
        assert (data["max_versions"], data["cas_required"], data["delete_version_after"]) == (number, True, "1h")
        assert data["custom_metadata"] == {"b": "2", "c": str(number)}
    holdfast("kv metadata patch -max-versions=0 -cas-required=false secret/m")
    data = holdfast("kv metadata get -format=json secret/m").json["data"]
    assert (data["max_versions"], data["cas_required"]) == (0, False)
    holdfast("kv metadata patch -max-versions=1 secret/none", code=2)


def test_request_is_printed_without_being_sent(holdfast: Command, running: Running, address: str) -> None:
    holdfast("kv put secret/c a=1")
    curl = holdfast("kv put -output-curl-string secret/c", "a=it's").out
    assert f"https://{address}/v1/secret/data/c" in curl
    assert "$(holdfast print token)" in curl
    assert running.token not in curl + holdfast("token revoke -output-curl-string", running.token).out
    assert holdfast("kv get -field=a secret/c").out == "1"
    assert as_curl(curl.replace("$(holdfast print token)", running.token)) == 200
    assert holdfast("kv get -field=a secret/c").out == "it's"
    unseal = holdfast("operator unseal -output-curl-string -", stdin="a-share").out
    assert "/v1/sys/unseal" in unseal
    assert "a-share" not in unseal
    assert 'path "sys/audit" {\n  capabilities = ["read", "sudo"]\n}' in holdfast("audit list -output-policy").out
    assert 'path "secret/metadata/c/"' in holdfast("kv list -output-policy secret/c").out


def test_tls_skip_verify_disables_verification(holdfast: Command) -> None:
    holdfast("kv put secret/t a=1")
    holdfast("kv get secret/t", VAULT_CACERT="", code=2)
    assert holdfast("kv get -field=a -tls-skip-verify secret/t", VAULT_CACERT="").out == "1"
    assert holdfast("kv get -field=a secret/t", VAULT_CACERT="", VAULT_SKIP_VERIFY="true").out == "1"
    holdfast("kv get -tls-skip-verify=false secret/t", VAULT_CACERT="", VAULT_SKIP_VERIFY="true", code=2)


def test_read_sys_health_needs_no_token(running: Running, holdfast: Command) -> None:
    assert holdfast("read -format=json sys/health", VAULT_TOKEN="").json["data"]["sealed"] is False

    def leads() -> bool:
        leader = running.cluster.wait_serving().api_address
        return holdfast("read -field=standby sys/health", VAULT_ADDR=f"https://{leader}").out == "false"

    eventually(leads, "the leader is no standby")


def test_openbao_environment_variables_are_supported(holdfast: Command, running: Running, address: str) -> None:
    bao = {"BAO_ADDR": f"https://{address}", "BAO_CACERT": str(running.cluster.ca_file), "BAO_TOKEN": running.token}
    assert "root" in holdfast("token lookup", VAULT_ADDR="", VAULT_CACERT="", VAULT_TOKEN="", **bao).out
    holdfast("token lookup", VAULT_TOKEN="wrong", **bao, code=2)


def test_transit_key_import_matches_vault_cli(holdfast: Command, tmp_path: Path) -> None:
    holdfast("secrets enable transit")
    (tmp_path / "aes").write_text(base64.encodebytes(bytes(32)).decode())
    key = ec.generate_private_key(ec.SECP256R1())
    (tmp_path / "pem").write_bytes(
        key.private_bytes(
            serialization.Encoding.PEM, serialization.PrivateFormat.TraditionalOpenSSL, serialization.NoEncryption()
        )
    )
    holdfast(f"transit import transit/keys/aes @{tmp_path}/aes exportable=true")
    assert holdfast("read -format=json transit/export/encryption-key/aes").json["data"]["keys"] == {"1": "A" * 43 + "="}
    holdfast(f"transit import transit/keys/curve @{tmp_path}/pem type=ecdsa-p256")
    holdfast(f"transit import-version transit/keys/curve @{tmp_path}/pem")
    signature = holdfast("write -field=signature transit/sign/curve input=aGk=").out
    assert signature.startswith("vault:v2:")
    key.public_key().verify(base64.b64decode(signature.split(":")[2]), b"hi", ec.ECDSA(hashes.SHA256()))
    holdfast(f"transit import transit/keys/other @{tmp_path}/pem", code=2)
    holdfast(f"transit import transit/other @{tmp_path}/pem", code=1)
