"""The versions of a managed certificate: their storage, their fixed format, and what an import derives."""

import base64
import itertools
import subprocess
from unittest import mock

import msgspec
import pytest
from cryptography import x509
from support.inputs.managed_certificates import NAMES, foreign_bundle, names_in
from support.node.attention import attention_paths, edit_mount
from support.node.pki import parsed, pki, work
from support.pytest_plugins.prerequisites import require

from holdfast.core.plugin.helpers.crypto import private_keys
from holdfast.core.plugin.walking import walk
from holdfast.engines.pki import PkiEngine
from holdfast.engines.pki.managed import store
from holdfast.engines.pki.managed.model import PEM, PKCS12
from holdfast.proto.errors import Conflict, Overloaded

DAY_S = 86_400
WEB = "pki/managed/certificates/web"
POLICY = {"subject": "CN=a.example.com", "key_type": "ec"}


async def secret(node, version):
    return (await node.ask("read", f"pki/managed/private/web/{version}", {"without_key": True}))["value"]


async def stored(node, folder):
    async with edit_mount(node, "pki/") as view:
        return await walk(view, folder)


async def test_policy_changes_leave_every_issued_version_alone():
    node = await pki()
    values = []
    for content_type, exportable in itertools.product((PEM, PKCS12), (True, False)):
        await node.ask("update", WEB, {**POLICY, "content_type": content_type, "exportable": exportable})
        values.append(await secret(node, "latest"))
        assert [await secret(node, number + 1) for number in range(len(values))] == values
    assert ["PRIVATE KEY" in value for value in values[:2]] == [True, False]
    assert len(await stored(node, store.VERSIONS)) == 3


async def test_exportable_key_is_not_reused_for_a_non_exportable_version():
    node = await pki()
    await node.ask("update", WEB, {**POLICY, "reuse_key": True})
    await node.ask("update", WEB, {"exportable": False})
    await node.ask("update", WEB)
    first, second, third = [parsed(await node.ask("read", f"{WEB}/{number}")).public_key() for number in (1, 2, 3)]
    assert first != second == third


async def test_migration_preserves_updates_between_any_steps_and_across_leaders(monkeypatch):
    monkeypatch.setattr(store, "PAGE", 2)
    for steps in range(7):
        node = await pki()
        with mock.patch.object(store, "_movable_versions", return_value={}):  # as release 0.5.0 stored them
            for _ in range(6):
                await node.ask("update", WEB, POLICY)
        for _ in range(steps):
            await node.periodic_work(PkiEngine()).step()
        updated = {str(n): await node.ask("update", f"{WEB}/{n}", {"tags": {"n": str(n)}}) for n in range(1, 7)}
        await work(node)
        assert (await node.ask("list", WEB))["key_info"] == updated
        assert len(await stored(node, store.VERSIONS)) == 5
        assert not await stored(node, store.MOVING)


@pytest.mark.parametrize("page", [2, 500])
async def test_purge_removes_all_versions_and_a_backup_restores_them(monkeypatch, page):
    monkeypatch.setattr(store, "PAGE", page)
    node = await pki()
    for _ in range(5):
        await node.ask("update", WEB, POLICY)
    values = [await secret(node, number) for number in range(1, 6)]
    backup = await node.ask("read", "pki/managed/backup/web")
    await node.ask("delete", WEB)
    await node.ask("delete", "pki/managed/deleted/web")
    if page == 2:
        with pytest.raises(Conflict, match="still being purged"):
            await node.ask("update", "pki/managed/restore", backup)
        await work(node)
    assert not any([await stored(node, folder) for folder in (store.KEYS, store.VERSIONS, store.PURGED)])
    await node.ask("update", "pki/managed/restore", backup)
    await work(node)
    assert [await secret(node, number) for number in range(1, 6)] == values
    assert len(await stored(node, store.VERSIONS)) == 4


async def test_renewal_of_an_import_has_its_subject_usages_and_validity():
    node = await pki()
    imported = await node.ask("update", "pki/managed/import/web", {"bundle": foreign_bundle(node.runtime.now())})
    assert imported["policy"]["months"] == 3
    await node.ask("update", WEB, {"issuer": "self"})
    pair = parsed(imported), parsed(await node.ask("read", f"{WEB}/2"))
    assert set(pair[0].subject) == set(pair[1].subject)
    for kind in (x509.KeyUsage, x509.ExtendedKeyUsage):
        assert len({certificate.extensions.get_extension_for_class(kind).value for certificate in pair}) == 1


async def store_without_names(node):
    """Rewrite the certificate as 0.5.0 stored it: its version is not pinned, and its policy has no names."""
    async with edit_mount(node, "pki/") as view:
        before = await store.find(view, "web")
        policy = msgspec.structs.replace(before.policy, alt_names=(), ip_sans=(), uri_sans=(), other_sans=())
        version = msgspec.structs.replace(before.current, content_type="", is_issued=False)
        await store.save(view, "web", before, msgspec.structs.replace(before, policy=policy, versions={1: version}))


async def old_import(issuer, names=NAMES):
    node = await pki({"allow_any_name": True, "allowed_uri_sans": "*", "allowed_other_sans": "*"})
    bundle = foreign_bundle(node.runtime.now(), names=names)
    await node.ask("update", "pki/managed/import/web", {"bundle": bundle, "issuer": issuer})
    await store_without_names(node)
    return node


async def purge_and_restore(node):
    backup = await node.ask("read", "pki/managed/backup/web")
    await node.ask("delete", WEB)
    await node.ask("delete", "pki/managed/deleted/web")
    await node.ask("update", "pki/managed/restore", backup)


async def version_after(node, days):
    """Return the latest version's number and names after some days."""
    node.time += days * DAY_S
    await work(node)
    latest = await node.ask("read", f"{WEB}/latest")
    return latest["version"], names_in(parsed(latest))


@pytest.mark.parametrize("is_restored", [False, True])
async def test_old_self_signed_import_is_renewed_with_its_names(is_restored):
    node = await old_import("self")
    if is_restored:
        await purge_and_restore(node)
    for number in (2, 3):
        assert await version_after(node, 80) == (number, set(NAMES))


async def test_role_signs_the_names_of_an_old_import_once_they_are_authorized():
    node = await old_import("r")
    rules = """
        path "pki/managed/*" { capabilities = ["update"] }
        path "pki/issue/r" {
            capabilities = ["update"]
            denied_parameters = { "alt_names" = [] }
        }
    """
    await node.ask("update", "sys/policies/acl/limited", {"policy": rules})
    token = await node.token_by("auth/token/create", {"policies": ["limited"]})
    unchanged = await node.core.handle(node.request("update", "pki/managed/policies/web", token=token))
    assert not unchanged.data["alt_names"]
    assert await version_after(node, 80) == (1, set(NAMES))
    assert WEB in await attention_paths(node)
    await node.ask("update", "pki/managed/policies/web")
    assert await version_after(node, 0) == (2, set(NAMES))


async def test_old_import_with_only_its_common_name_needs_no_authorization():
    assert await version_after(await old_import("r", NAMES[:1]), 80) == (2, {NAMES[0]})


@pytest.mark.parametrize("is_restored", [False, True])
async def test_names_that_were_removed_from_an_old_policy_stay_removed(is_restored):
    node = await pki()
    await node.ask("update", WEB, {**POLICY, "months": 3, "alt_names": "b.example.com"})
    await store_without_names(node)
    if is_restored:
        await purge_and_restore(node)
    assert await version_after(node, 80) == (2, {x509.DNSName("a.example.com")})


@pytest.mark.parametrize("route", ["policies", "certificates", "import"])
async def test_ending_exports_warns_that_existing_keys_stay_readable(route):
    node = await pki()
    await node.ask("update", WEB, POLICY)
    data = {"exportable": False} | ({"bundle": foreign_bundle(node.runtime.now())} if route == "import" else {})
    response = await node.core.handle(node.request("update", f"pki/managed/{route}/web", data))
    assert "only to new versions" in str(response.warnings)


async def test_rejected_renewal_stores_no_certificate():
    node = await pki(ttl="30d")
    await node.ask("patch", "pki/issuer/default", {"leaf_not_after_behavior": "truncate"})
    await node.ask("update", WEB, {**POLICY, "issuer": "r"})
    before = await stored(node, "certs")
    node.time += 29 * DAY_S
    await work(node)
    assert "renew the issuer" in (await node.ask("read", f"{WEB}/latest"))["renewal_error"]
    assert await stored(node, "certs") == before


def run(program, *arguments):
    return subprocess.run([require(program), *arguments], capture_output=True, text=True, check=True).stdout


@pytest.mark.parametrize(
    ("key_type", "exportable"),
    [("ec", True), *(pytest.param(*case, marks=pytest.mark.exhaustive) for case in (("rsa", True), ("ec", False)))],
)
async def test_pkcs12_file_loads_with_openssl_and_keytool(tmp_path, key_type, exportable):
    node = await pki({"allow_any_name": True, "key_type": key_type})
    await node.ask("update", WEB, {**POLICY, "issuer": "r", "key_type": key_type, "exportable": exportable})
    file = tmp_path / "web.pfx"
    file.write_bytes(base64.b64decode(await secret(node, 1)))
    pem = run("openssl", "pkcs12", "-in", file, "-passin", "pass:", "-nodes")
    assert (pem.count("BEGIN CERTIFICATE"), "BEGIN PRIVATE KEY" in pem) == (2, exportable)
    keystore = ("-keystore", file, "-storepass", "")
    assert run("keytool", "-list", "-rfc", *keystore).count("BEGIN CERTIFICATE") == 2 * exportable
    if exportable:
        request = x509.load_pem_x509_csr(run("keytool", "-certreq", "-alias", "web", *keystore).encode())
        assert request.is_signature_valid


async def test_pkcs12_timeout_is_not_reported_as_a_bad_file(monkeypatch):
    node = await pki()
    await node.ask("update", WEB, POLICY)
    monkeypatch.setattr(private_keys, "_PKCS12_S", 0)
    with pytest.raises(Overloaded, match="PKCS #12 file took"):
        await node.ask("update", "pki/managed/import/copy", {"bundle": await secret(node, 1)})


async def test_old_import_keeps_its_names_when_it_is_made_non_exportable():
    node = await old_import("self")
    await node.ask("update", f"{WEB}/1", {"exportable": False})
    assert await version_after(node, 80) == (2, set(NAMES))
