"""A rollback tells the tuning, CAs, CRLs, TOTP keys, aliases and MFA enforcements that Holdfast changed from those
that were changed in Vault. Each kind of object goes through every combination of changes on the two sides."""

import base64
import contextlib
import itertools
import shutil
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from typing import Any

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from integration.server.rollback.test_rollback_late_writes import Cutover
from support.processes.running import running_cluster
from support.vault.rollbacks import SavedCluster, cut_over
from support.vault.vault_snapshots import Api, raft_vault

from holdfast.proto.errors import Unavailable

pytestmark = [pytest.mark.slow, pytest.mark.exhaustive, pytest.mark.requires("vault")]

ACTIONS = ("keep", "change", "delete")
NAMES = [f"{holdfast}-{vault}" for holdfast, vault in itertools.product(ACTIONS, ACTIONS)]
"""An object is named after what Holdfast and Vault do to it."""
BROKER = {"connection_uri": "http://127.0.0.1:1", "username": "engine", "verify_connection": False}


@dataclass(frozen=True)
class Setting:
    """A field of an object. In `path` and `case`, the keys that `create_owners` returns are replaced."""

    path: str
    case: str
    field: str
    parameters: Callable[[int, dict[str, str]], dict[str, Any]]
    can_delete: bool = True

    def change(self, api: Api, ids: dict[str, str], action: str, number: int) -> None:
        path = self.path.format(**ids)
        if action == "delete" or (action == "change" and (path.endswith("config/ca") or path.startswith("totp/"))):
            api.call("DELETE", path)
        if action == "change":
            api.write(path, **self.parameters(number, ids))

    def read(self, api: Api, ids: dict[str, str]) -> Any:
        if "alias" in self.path:  # an alias that is created again has another ID
            aliases = api.read(f"identity/entity/name/{ids['name']}")["aliases"] or ()
            accessor = ids["second" if self.field == "name" else "first"]
            return [alias[self.field] for alias in aliases if alias["mount_accessor"] == accessor]
        if "issuer/" in self.path:  # and so has an issuer
            mount = self.path.format(**ids).partition("/")[0]
            issuers = api.request("LIST", f"{mount}/issuers").json().get("data") or {}
            return [api.read(f"{mount}/issuer/{id_}")[self.field] for id_ in issuers.get("keys") or ()]
        return (api.request("GET", self.path.format(**ids)).json().get("data") or {}).get(self.field)


def make_crl(serial: int) -> str:
    now = datetime.now(UTC)
    revoked = x509.RevokedCertificateBuilder().serial_number(serial).revocation_date(now).build()
    builder = x509.CertificateRevocationListBuilder(x509.Name.from_rfc4514_string("CN=ca"))
    builder = builder.last_update(now).next_update(now + timedelta(days=9)).add_revoked_certificate(revoked)
    crl = builder.sign(ec.generate_private_key(ec.SECP256R1()), hashes.SHA256())
    return crl.public_bytes(serialization.Encoding.PEM).decode()


def totp_key(number: int) -> str:
    return base64.b32encode(bytes([number]) * 20).decode()


SETTINGS = [
    Setting(
        "sys/mounts/ssh-{name}/tune",
        "tuning:ssh-{name}/",
        "max_lease_ttl",
        lambda n, _: {"max_lease_ttl": f"{n}h", "description": str(n), "audit_non_hmac_request_keys": [str(n)]},
        can_delete=False,
    ),
    Setting(
        "sys/auth/{name}/tune",
        "tuning:auth/{name}/",
        "user_lockout_threshold",
        lambda n, _: {"user_lockout_config": {"lockout_threshold": str(n), "lockout_counter_reset_duration": f"{n}h"}},
        can_delete=False,
    ),
    Setting("ssh-{name}/config/ca", "SSH-CA:ssh-{name}/config/ca", "public_key", lambda *_: {"key_type": "ed25519"}),
    Setting("auth/cert/crls/{name}", "CRL:auth/cert/crls/{name}", "serials", lambda n, _: {"crl": make_crl(n)}),
    Setting(
        "totp/keys/{name}", "TOTP-key:totp/keys/{name}", "issuer", lambda n, _: {"key": totp_key(n), "issuer": str(n)}
    ),
    Setting(
        "pki-{name}/issuer/{issuer}",
        "pki-issuer:pki-{name}/issuer/{issuer}",
        "ocsp_servers",
        lambda n, _: {"issuer_name": f"ca{n}", "ocsp_servers": [f"https://{n}.example"]},
    ),
    Setting(
        "pki-{name}/key/{key}",
        "pki-key:pki-{name}/key/{key}",
        "key_name",
        lambda n, _: {"key_name": f"key{n}"},
        can_delete=False,
    ),
    Setting(
        "identity/entity-alias/id/{first_alias}",
        "entity-alias:identity/{first_alias}",
        "custom_metadata",
        lambda n, ids: {"name": ids["name"], "mount_accessor": ids["first"], "custom_metadata": {"n": str(n)}},
    ),
    Setting(
        "identity/entity-alias/id/{second_alias}",
        "entity-alias:identity/{second_alias}",
        "name",
        lambda n, ids: {"name": f"{ids['name']}{n}", "mount_accessor": ids["second"]},
    ),
    Setting(
        "identity/mfa/login-enforcement/{name}",
        "MFA-enforcement:identity/mfa/login-enforcement/{name}",
        "auth_method_types",
        lambda n, ids: {"mfa_method_ids": [ids["method"]], "auth_method_types": ["userpass", "cert", "token"][:n]},
    ),
]
OBJECTS = [
    (setting, name)
    for setting, name in itertools.product(SETTINGS, NAMES)
    if setting.can_delete or "delete" not in name
    if setting.field != "serials" or name not in ("keep-change", "keep-delete")  # an imported CRL is never written
]


def create_owners(vault: Api, name: str, method: str) -> dict[str, str]:
    """Create the mounts, the CA and the entity for one name, and return their IDs."""
    for path, type_ in ((f"mounts/ssh-{name}", "ssh"), (f"mounts/pki-{name}", "pki"), (f"auth/{name}", "userpass")):
        vault.write(f"sys/{path}", type=type_)
    vault.write(f"pki-{name}/root/generate/internal", common_name=name, key_type="ec")
    vault.write(f"identity/entity/name/{name}")
    issuer, entity = vault.read(f"pki-{name}/issuer/default"), vault.read(f"identity/entity/name/{name}")["id"]
    ids = {"name": name, "method": method, "issuer": issuer["issuer_id"], "key": issuer["key_id"]}
    for role, mount in (("first", name), ("second", "cert")):
        ids[role] = vault.read(f"sys/auth/{mount}")["accessor"]
        alias = {"name": name, "mount_accessor": ids[role], "canonical_id": entity}
        ids[f"{role}_alias"] = vault.request("POST", "identity/entity-alias", alias).json()["data"]["id"]
    return ids


def read_all(api: Api, ids: dict[str, dict[str, str]]) -> dict[str, Any]:
    return {setting.case.format(**ids[name]): setting.read(api, ids[name]) for setting, name in OBJECTS}


@pytest.fixture(scope="module")
def migrated(tmp_path_factory: pytest.TempPathFactory) -> Iterator[tuple[Cutover, Any, Any]]:
    """The cutover, the IDs for each name, and Holdfast's final values."""
    folder = tmp_path_factory.mktemp("rollback")
    with raft_vault() as vault:
        for path in ("auth/cert", "mounts/totp", "mounts/rabbitmq"):
            vault.write(f"sys/{path}", type=path.partition("/")[2])
        vault.write("rabbitmq/config/connection", **BROKER, password="imported")
        method = vault.request("POST", "identity/mfa/method/totp", {"issuer": "a"}).json()["data"]["method_id"]
        ids = {name: create_owners(vault, name, method) for name in NAMES}
        for setting, name in OBJECTS:
            setting.change(vault, ids[name], "change", 1)
        with running_cluster(1) as running, contextlib.closing(Api.of_cluster(running)) as cluster:
            cut_over(vault, running, folder / "vault.snap")
            for setting, name in OBJECTS:
                setting.change(cluster, ids[name], name.split("-")[0], 2)
            final, saved = read_all(cluster, ids), SavedCluster.of(running, folder / "final.hfsnap")
        shutil.copytree(vault.directory / "raft", folder / "final")
        yield Cutover(vault, saved, {}), ids, final


def test_changes_in_vault_are_discarded_only_when_each_is_accepted(migrated) -> None:
    cutover, ids, final = migrated
    vault, saved = cutover.start("final"), cutover.saved
    assert saved.run(vault, dry_run=True).unaccepted == []
    for setting, name in OBJECTS:
        setting.change(vault, ids[name], name.split("-")[1], 3)
    conflicts = [name for name in NAMES if "keep" not in name and name != "delete-delete"]
    cases = {setting.case.format(**ids[name]) for setting, name in OBJECTS if name in conflicts}
    cases.add(f"pki-issuer:pki-keep-delete/issuer/{ids['keep-delete']['issuer']}")  # it must sign Holdfast's CRL
    kept = {setting.case.format(**ids[name]) for setting, name in OBJECTS if name.startswith("keep")} - cases
    before = read_all(vault, ids)
    stopped = saved.command(vault, "-format=json", "-accept-findings")
    assert (stopped.code, set(stopped.json["unaccepted"])) == (1, cases)
    assert read_all(vault, ids) == before

    report = saved.run(vault, accepted=cases)
    assert not report.is_incomplete, report.findings
    assert read_all(vault, ids) == final | {case: before[case] for case in kept}


def test_changes_in_vault_after_the_preview_remain(migrated) -> None:
    cutover, ids, _ = migrated
    vault = cutover.start("final")
    objects = [(setting, name) for setting, name in OBJECTS if name in ("keep-change", "keep-delete")]
    for setting, name in objects:
        setting.change(vault, ids[name], name.split("-")[1], 3)
    before = [setting.read(vault, ids[name]) for setting, name in objects]
    assert [case.partition(":")[0] for case in cutover.saved.run(vault).unaccepted] == ["pki-issuer"]
    assert [setting.read(vault, ids[name]) for setting, name in objects] == before


def test_unreadable_secrets_that_only_vault_changed_remain(migrated) -> None:
    cutover, _, _ = migrated
    vault = cutover.start("final")
    vault.write("rabbitmq/config/connection", **BROKER, password="rotated-in-vault")
    vault.write("totp/keys/keep-keep", key=totp_key(9), issuer="1")
    assert not cutover.saved.run(vault).is_incomplete
    for mount, record, secret in (("rabbitmq", "config/connection", "rotated"), ("totp", "key/keep-keep", totp_key(9))):
        assert secret in vault.read(f"sys/raw/logical/{vault.read(f'sys/mounts/{mount}')['uuid']}/{record}")["value"]


def test_writes_of_an_interrupted_rollback_are_not_cases(migrated) -> None:
    cutover, ids, final = migrated
    vault, saved, seen = cutover.start("final"), cutover.saved, set[str]()
    for interruptions in itertools.count():
        with contextlib.suppress(Unavailable):
            assert not saved.run(vault, seen=seen).is_incomplete
            break
        assert saved.run(vault, dry_run=True).unaccepted == [], interruptions
    assert read_all(vault, ids) == final
