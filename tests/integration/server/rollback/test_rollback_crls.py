"""After a rollback, the CRLs that Vault serves list every certificate that Holdfast revoked."""

from pathlib import Path
from typing import Any
from unittest import mock

import pytest
from cryptography import x509
from support.processes.running import running_cluster
from support.servers.vault_server import vault_command
from support.vault.rollbacks import SavedCluster, cut_over
from support.vault.vault_snapshots import Api, raft_vault

from holdfast.server.rollback import runner
from holdfast.server.rollback.copiers import pki
from holdfast.server.rollback.vault import Vault

pytestmark = [pytest.mark.slow, pytest.mark.requires("vault")]

CRL_SETTINGS = {
    "plain": {},
    "auto": {"auto_rebuild": True},
    "delta": {"auto_rebuild": True, "enable_delta": True},
    "disabled": {"disable": True},
}


def add_issuer(api: Api, mount: str, name: str) -> None:
    api.write(f"{mount}/root/generate/internal", common_name=name, issuer_name=name, key_type="ec")


def add_mount(api: Api, mount: str, settings: dict[str, Any]) -> None:
    api.write(f"sys/mounts/{mount}", type="pki")
    add_issuer(api, mount, "first")
    api.write(f"{mount}/roles/web", allow_any_name=True, key_type="ec", ttl="24h")
    api.write(f"{mount}/config/crl", **settings)


def revoke_new_certificate(api: Api, mount: str, issuer: str) -> int:
    serial = api.write(f"{mount}/issuer/{issuer}/issue/web", common_name="web.example")["data"]["serial_number"]
    api.write(f"{mount}/revoke", serial_number=serial)
    return int(serial.replace(":", ""), 16)


def listed(api: Api, mount: str, issuer: str) -> set[int]:
    der = api.request("GET", f"{mount}/issuer/{issuer}/crl/der", token="").content
    return {entry.serial_number for entry in x509.load_der_x509_crl(der)}


async def read_without_rebuilding(vault: Vault, path: str, read: Any = Vault.read, **query: object) -> Any:
    return {} if path == "auto/crl/rotate" else await read(vault, path, **query)


def test_rollback_completes_only_when_the_crls_list_all_revocations(tmp_path: Path) -> None:
    with raft_vault() as vault, running_cluster(1) as running:
        for mount, settings in CRL_SETTINGS.items():
            add_mount(vault, mount, settings)
        unpublished = revoke_new_certificate(vault, "auto", "first")
        assert listed(vault, "auto", "first") == set()
        cut_over(vault, running, tmp_path / "vault.snap")

        cluster = Api.of_cluster(running)
        add_issuer(cluster, "delta", "second")
        add_mount(cluster, "new", CRL_SETTINGS["auto"])
        crls = [("plain", "first"), ("auto", "first"), ("delta", "first"), ("delta", "second"), ("new", "first")]
        expected = {crl: {revoke_new_certificate(cluster, *crl)} for crl in crls}
        expected["auto", "first"].add(unpublished)
        revoke_new_certificate(cluster, "disabled", "first")
        assert {crl: listed(cluster, *crl) for crl in crls} == expected
        cluster.close()
        saved = SavedCluster.of(running, tmp_path / "final.hfsnap")

        vault.start(vault_command())
        saved.run(vault, dry_run=True)
        assert listed(vault, "auto", "first") == set(), "a preview rebuilds nothing"
        with mock.patch.object(pki, "_revoke_certificates"), mock.patch.object(runner, "publish_revocations"):
            unrevoked = saved.run(vault).unaccepted
        assert unrevoked == [f"OCSP-responder:{mount}/ocsp" for mount in sorted([*CRL_SETTINGS, "new"])]
        with mock.patch.object(Vault, "read", read_without_rebuilding):
            report = saved.run(vault)
        assert report.is_incomplete
        assert not [item for item in report.findings if item.kind == "OCSP responder"]
        assert report.unaccepted == [f"incomplete-CRL:auto/issuer/{vault.list('auto/issuers')[0]}/crl"]

        assert not saved.run(vault).is_incomplete  # this pass has nothing left to revoke
        assert {crl: listed(vault, *crl) for crl in crls} == expected


def add_intermediate(api: Api, mount: str) -> int:
    csr = api.write(f"{mount}/intermediate/generate/internal", common_name="sub", key_type="ec")["data"]["csr"]
    signed = api.write(f"{mount}/issuer/first/sign-intermediate", csr=csr, ttl="100h")["data"]
    imported = api.write(f"{mount}/intermediate/set-signed", certificate=signed["certificate"])["data"]
    api.write(f"{mount}/issuer/{imported['imported_issuers'][0]}", issuer_name="sub")
    return int(signed["serial_number"].replace(":", ""), 16)


@pytest.mark.exhaustive
def test_rollback_publishes_revoked_intermediates_and_the_crl_of_a_reissued_root(tmp_path: Path) -> None:
    with raft_vault() as vault, running_cluster(1) as running:
        for mount in ("imported", "created", "reissued"):
            add_mount(vault, mount, CRL_SETTINGS["delta"])
        expected = {("imported", "first"): {add_intermediate(vault, "imported")}}
        cut_over(vault, running, tmp_path / "vault.snap")

        cluster = Api.of_cluster(running)
        expected["created", "first"] = {add_intermediate(cluster, "created")}
        for mount in ("imported", "created"):
            expected[mount, "sub"] = {revoke_new_certificate(cluster, mount, "sub")}
            cluster.write(f"{mount}/issuer/sub/revoke")
        cluster.write("reissued/root/generate/existing", common_name="first", issuer_name="second", key_ref="default")
        serials = {revoke_new_certificate(cluster, "reissued", issuer) for issuer in ("first", "second")}
        expected["reissued", "first"] = expected["reissued", "second"] = serials
        assert {crl: listed(cluster, *crl) for crl in expected} == expected
        cluster.close()
        saved = SavedCluster.of(running, tmp_path / "final.hfsnap")

        vault.start(vault_command())
        report = saved.run(vault)
        assert {crl: listed(vault, *crl) for crl in expected} == expected
        assert not report.is_incomplete, "\n".join(map(str, report.findings))
