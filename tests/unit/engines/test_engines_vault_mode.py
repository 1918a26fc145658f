"""What depends on Vault mode or on the API in the PKI, SSH, LDAP, GCP and KV engines."""

import base64
from contextlib import nullcontext
from typing import Any

import pytest
from support.node.core_node import CoreNode
from support.node.pki import parsed
from support.samples.pki import request

from holdfast.common import http
from holdfast.engines.gcp import GcpEngine
from holdfast.engines.kv import secret
from holdfast.engines.ldap import LdapEngine
from holdfast.engines.pki import PkiEngine
from holdfast.engines.ssh import SshEngine, keys
from holdfast.proto.errors import FailedPrecondition, InvalidArgument, NotFound


class VaultClient:
    """Sends requests as Vault's API does, unless the test probes another."""

    def __init__(self, node: CoreNode) -> None:
        self.node = node

    async def send(self, operation: str, path: str, /, **data: Any) -> Any:
        return await self.node.core.handle(self.node.request(operation, path, data, vault_api=True))

    async def write(self, path: str, /, **data: Any) -> Any:
        return (await self.send("update", path, **data)).data

    async def read(self, path: str) -> Any:
        return (await self.send("read", path)).data


async def mount(kind: str) -> VaultClient:
    api = VaultClient(await CoreNode(engines=[PkiEngine(), SshEngine(), LdapEngine(), GcpEngine()]).bootstrap())
    kind, _, version = kind.partition("-v")
    await api.write("sys/mounts/m", type=kind, **({"options": {"version": version}} if version else {}))
    if kind == "pki":
        await api.write("m/root/generate/internal", common_name="Root", key_type="ec", issuer_name="root")
    return api


@pytest.mark.each_api
async def test_certificate_contents(vault_api: bool) -> None:
    api = await mount("pki")
    verbatim = parsed(await api.write("m/sign-verbatim", csr=request("a.test"), ttl="1h", signature_bits=512))
    assert (b"\x13\x06a.test" in verbatim.subject.public_bytes()) == vault_api
    assert getattr(verbatim.signature_hash_algorithm, "name", "") == ("sha256" if vault_api else "sha512")
    await api.write("m/roles/r", allow_any_name=True, key_type="ec", allowed_other_sans="*")
    signed = parsed(await api.write("m/sign/r", csr=request("a.test"), ttl="1h", other_sans="1.2.3;UTF8:other"))
    assert (b"other" in signed.tbs_certificate_bytes) == vault_api


@pytest.mark.each_api
@pytest.mark.usefixtures("vault_api")
async def test_role_without_backdating_gets_30_seconds() -> None:
    api = await mount("pki")
    await api.write("m/roles/r", allow_any_name=True, key_type="ec", not_before_duration=0)
    signed = parsed(await api.write("m/sign/r", csr=request("a.test"), ttl="1h"))
    assert (signed.not_valid_after_utc - signed.not_valid_before_utc).total_seconds() == 3630


@pytest.mark.each_api
async def test_role_defaults(vault_api: bool) -> None:
    api = await mount("pki")
    await api.write("m/roles/r", serial_number_source="json")
    role = await api.write("m/roles/r", cn_validations=[], issuer_ref="later")
    expected = (["email", "hostname"], 256, "json") if vault_api else ([], 0, "json")
    assert (role["cn_validations"], role["signature_bits"], role["serial_number_source"]) == expected


@pytest.mark.each_api
async def test_issuer_responses(vault_api: bool) -> None:
    api = await mount("pki")
    assert (await api.read("m/issuer/root"))["revocation_signature_algorithm"] == (
        "ECDSAWithSHA256" if vault_api else ""
    )
    assert ((await api.send("read", "m/issuer/root/crl/delta")).raw is None) == vault_api
    assert ((await api.read("m/tidy-status"))["last_auto_tidy_finished"] is not None) == vault_api
    assert bool((await api.send("delete", f"m/eab/{(await api.write('m/acme/new-eab'))['id']}")).warnings) == vault_api
    for path in ("issuer/absent/pem", "key/absent"):
        with pytest.raises(InvalidArgument if vault_api else NotFound, match="unable to find PKI"):
            await api.read(f"m/{path}")


@pytest.mark.each_api
@pytest.mark.usefixtures("vault_api")
async def test_renaming_an_issuer_keeps_its_restrictions() -> None:
    api = await mount("pki")
    retired = await api.write(
        "m/issuer/root",
        usage="crl-signing",
        leaf_not_after_behavior="always_enforce_err",
        crl_distribution_points="http://ca.example.test/crl",
    )
    assert retired["issuer_name"] == "root"
    assert await api.write("m/issuer/root", issuer_name="old") == retired | {"issuer_name": "old"}


@pytest.mark.each_api
async def test_write_to_an_issuer_ends_its_leniency_in_vaults_api(vault_api: bool) -> None:
    api = await mount("pki")
    await api.write("m/issuer/root", leaf_not_after_behavior="permit")
    assert (await api.send("patch", "m/issuer/root", usage="crl-signing")).data["leaf_not_after_behavior"] == "permit"
    renamed = await api.write("m/issuer/root", issuer_name="old")
    assert renamed["leaf_not_after_behavior"] == ("err" if vault_api else "permit")


@pytest.mark.each_api
@pytest.mark.usefixtures("vault_api")
async def test_ldap_configuration_keeps_omitted_settings() -> None:
    api = await mount("ldap")
    login = {"url": "ldaps://127.0.0.1:1", "binddn": "cn=admin", "bindpass": "secret"}
    await api.write("m/config", **login, length=100, credential_type="phrase")
    await api.write("m/config", **login)
    config = await api.read("m/config")
    assert (config["length"], config["credential_type"]) == (100, "phrase")


@pytest.mark.each_api
async def test_ssh_public_key(vault_api: bool) -> None:
    api, private = await mount("ssh"), keys.new_key("ed25519", 0)
    written = f"{keys.public_of(private)} ca@example.test\n"
    assert bool(await api.write("m/config/ca", private_key=keys.pem_of(private), public_key=written)) == vault_api
    assert (await api.read("m/config/ca"))["public_key"] == written
    assert (b"ca@example.test" in (await api.send("read", "m/public_key")).raw.body) == vault_api
    await api.send("delete", "m/config/ca")
    assert (await api.write("m/config/ca", key_type="ed25519"))["public_key"].endswith("\n") == vault_api


@pytest.mark.each_api
async def test_ssh_default_signature(vault_api: bool) -> None:
    api = await mount("ssh")
    await api.write("m/config/ca", key_bits=2048)
    await api.write("m/roles/r", key_type="ca", allow_user_certificates=True, allow_empty_principals=True)
    signed = base64.b64decode((await api.write("m/issue/r", key_type="ed25519"))["signed_key"].split()[1])
    assert (b"rsa-sha2-256" if vault_api else b"rsa-sha2-512") in signed


@pytest.mark.each_api
async def test_kv_refresh_interval(vault_api: bool) -> None:
    api = await mount("kv-v1")
    await api.write("m/a", key="value")
    assert (await api.send("read", "m/a")).lease_duration_s == (32 * 86_400 if vault_api else 0)


@pytest.mark.mode_difference("KV settings")
async def test_kv_settings_and_authors(applies: bool) -> None:
    api = await mount("kv-v2")
    await api.write("m/config", max_versions=3, delete_version_after="1h")
    await api.write("m/metadata/a", max_versions=1, delete_version_after="48h")
    for number in range(20):
        token = await api.node.token_by("auth/token/create", {"display_name": f"n{number}"})
        await api.node.ask("update", "m/data/a", {"data": {"key": number}}, token=token)
    versions = (await api.read("m/metadata/a"))["versions"]
    authors = [version.get("created_by", {}).get("actor") for version in versions.values()]
    assert authors == ["token-n19"]
    api.node.time += 7200
    assert ((await api.read("m/data/a"))["data"] is None) == applies


async def test_kv_retains_no_more_than_the_limit(monkeypatch: pytest.MonkeyPatch) -> None:
    api = await mount("kv-v2")
    assert "at most 10,000" in (await api.send("update", "m/config", max_versions=50_000)).warnings[0]
    assert (await api.read("m/config"))["max_versions"] == 50_000
    monkeypatch.setattr(secret, "MAX_VERSIONS_LIMIT", 2)
    for number in range(3):
        await api.write("m/data/a", data={"key": number})
    assert list((await api.read("m/metadata/a"))["versions"]) == ["2", "3"]


@pytest.mark.each_api
async def test_deleting_a_missing_ldap_static_role(vault_api: bool) -> None:
    api = await mount("ldap")
    with pytest.raises(FailedPrecondition, match="queue is empty") if vault_api else nullcontext():
        await api.send("delete", "m/static-role/absent")


@pytest.mark.mode_difference("LDAP libraries")
@pytest.mark.parametrize(
    ("operation", "path"),
    [("update", "a/b"), ("read", "a/b/status"), ("update", "a/b/check-out"), ("update", "manage/a/b/check-in")],
)
async def test_ldap_library_names_with_slashes(applies: bool, operation: str, path: str) -> None:
    api = await mount("ldap")
    with pytest.raises(
        InvalidArgument if applies else NotFound, match="unknown library|is missing" if applies else "Vault mode"
    ):
        await api.send(operation, f"m/library/{path}")


@pytest.mark.mode_difference("Google Cloud and Azure credentials")
async def test_gcp_uses_the_nodes_identity_only_for_googles_endpoint(
    applies: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    sent = []

    def request(_: object, method: str, target: str, *, headers: Any, **options: Any) -> http.Response:
        sent.append(headers.get("Authorization", headers.get("Metadata-Flavor")))
        body = b'{"access_token": "node", "accessToken": "app", "expireTime": "2099-01-01T00:00:00Z"}'
        return http.Response(200, {}, body)

    monkeypatch.setattr(http.Connection, "connect", lambda *_: None)
    monkeypatch.setattr(http.Connection, "request", request)
    api = await mount("gcp")
    await api.write("m/impersonated-account/app", service_account_email="app@shop.iam.gserviceaccount.com")
    with nullcontext() if applies else pytest.raises(FailedPrecondition, match="no credentials"):
        assert (await api.read("m/impersonated-account/app/token"))["token"] == "app"
    await api.write("m/config", endpoint="https://{service}.other.test")
    with pytest.raises(FailedPrecondition, match="no credentials"):
        await api.read("m/impersonated-account/app/token")
    assert sent == (["Google", "Bearer node"] if applies else [])
