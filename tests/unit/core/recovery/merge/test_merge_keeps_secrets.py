"""For every kind of record with a generated secret, `unsent apply -force` destroys and revives none of the primary's.

The judge is the decrypted storage, so a case needs no knowledge of a record's format.
"""

from collections.abc import Iterator
from dataclasses import dataclass, field
from typing import Any

import msgspec
import pytest
from support.node.core_node import CoreNode
from support.node.failover import Failover
from support.samples.database import FakeDriver

from holdfast.core.plugin.walking import scan_tree
from holdfast.engines.database import DatabaseEngine
from holdfast.engines.database.drivers import Connections
from holdfast.engines.transit import TransitEngine
from holdfast.server import plugins
from holdfast.storage.transaction import Transaction

Step = tuple[str, str, dict[str, Any]]


def write(path: str, **data: Any) -> Step:
    return "update", path, data


def delete(path: str) -> Step:
    return "delete", path, {}


class SymmetricHsm:
    """Generates nothing, which is all that the record of a symmetric key shows."""

    async def generate(self, label: str, object_id: bytes, kind: str) -> bytes:
        return b""


@dataclass(kw_only=True)
class Kind:
    mount: str = ""
    setup: list[Step] = field(default_factory=list)
    create: list[Step]
    edit: list[Step] = field(default_factory=list)
    delete: list[Step] = field(default_factory=list)


def transit_key(path: str, **settings: Any) -> Kind:
    allow = write("transit/keys/x/config", deletion_allowed=True)
    return Kind(
        mount="mounts/transit",
        create=[write(path, **settings)],
        edit=[allow],
        delete=[allow, delete("transit/keys/x")],
    )


def simple(
    mount: str, path: str, edit: dict[str, Any] | None = None, setup: tuple[Step, ...] = (), **data: Any
) -> Kind:
    return Kind(
        mount=mount,
        setup=list(setup),
        create=[write(path, **data)],
        edit=[write(path, **edit)] if edit else [],
        delete=[delete(path)],
    )


MFA = "identity/mfa/method/totp"
ENROLLMENT = {"method_id": "app", "entity_id": "<id>"}
KINDS = {
    "transit key": transit_key("transit/keys/x"),
    "HSM key": transit_key("transit/versions/x", type="aes256-gcm96", hsm=True),
    "transformation": simple(
        "mounts/transform",
        "transform/transformation/x",
        {"allowed_roles": "r"},
        type="fpe",
        template="builtin/creditcardnumber",
        deletion_allowed=True,
    ),
    "TOTP key": simple(
        "mounts/totp", "totp/keys/x", {"enabled": True}, generate=True, issuer="a", account_name="b", qr_size=0
    ),
    "SSH CA": simple("mounts/ssh", "ssh/config/ca", key_type="ed25519"),
    "issuer": Kind(
        mount="mounts/pki",
        create=[
            write(
                "pki/root/generate/internal", common_name="ca", key_type="ec", ttl="1h", issuer_name="x", key_name="x"
            )
        ],
        edit=[("patch", "pki/issuer/x", {"leaf_not_after_behavior": "permit", "issuer_name": "z"})],
        delete=[delete("pki/issuer/x"), delete("pki/key/x")],
    ),
    "managed certificate": Kind(
        mount="mounts/pki", create=[write("pki/managed/certificates/x", subject="CN=x", key_type="ec")]
    ),
    "OIDC key": simple("", "identity/oidc/key/x", {"allowed_client_ids": "*"}, algorithm="EdDSA"),
    "OIDC client": simple(
        "", "identity/oidc/client/x", setup=(write("identity/oidc/key/k", algorithm="EdDSA"),), key="k"
    ),
    "MFA key": Kind(
        setup=[write(MFA, method_name="app", issuer="a", qr_size=0), write("identity/entity", name="ann")],
        create=[write(f"{MFA}/admin-generate", **ENROLLMENT)],
        delete=[write(f"{MFA}/admin-destroy", **ENROLLMENT)],
    ),
    "AppRole salt": Kind(mount="auth/approle", create=[write("auth/approle/role/x")]),
    "AppRole role": simple("auth/approle", "auth/approle/role/x", setup=(write("auth/approle/role/first"),)),
    "AWS tag key": Kind(
        mount="auth/aws", create=[write("auth/aws/role/x", auth_type="ec2", bound_ami_id="ami-1", role_tag="tag")]
    ),
    "static password": Kind(
        mount="mounts/database",
        setup=[
            write(
                "database/config/db",
                plugin_name="fake-database-plugin",
                connection_url="db",
                username="root",
                password="first",
                allowed_roles="*",
                verify_connection=False,
            )
        ],
        create=[write("database/static-roles/x", db_name="db", username="app", rotation_period="1h")],
    ),
}
WITHOUT_OWN_KEYS = {
    *(
        f"auth/{name}"
        for name in (
            "azure",
            "cert",
            "gcp",
            "github",
            "jwt",
            "kerberos",
            "kubernetes",
            "ldap",
            "oidc",
            "radius",
            "userpass",
        )
    ),
    *(f"mounts/{name}" for name in ("aws", "azure", "gcp", "kubernetes", "kv", "ldap", "openldap", "rabbitmq")),
}
"""The plugins that store only what a client or an external system also has."""


class Histories:
    async def start(self, kind: Kind) -> Failover:
        driver = FakeDriver()
        driver.users |= {"root": "first", "app": "first"}
        sites = await Failover.start(
            TransitEngine(SymmetricHsm()), DatabaseEngine(Connections({"fake-database-plugin": driver}))
        )
        self.id = ""
        if kind.mount:
            await sites.london.ask("update", f"sys/{kind.mount}", {"type": kind.mount.partition("/")[2]})
        for step in kind.setup:
            self.id = (await sites.london.ask(*step) or {}).get("id", "")
        return sites

    async def run(self, node: CoreNode, steps: list[Step]) -> set[bytes]:
        """Return the secrets that the steps added or removed."""
        before = await stored_secrets(node)
        for operation, path, data in steps:
            await node.ask(
                operation, path, {name: self.id if value == "<id>" else value for name, value in data.items()}
            )
        return before ^ await stored_secrets(node)


def long_values(value: object) -> Iterator[bytes]:
    if isinstance(value, dict | list):
        for item in value.values() if isinstance(value, dict) else value:
            yield from long_values(item)
    elif isinstance(value, bytes | str) and len(value) >= 16:
        yield value if isinstance(value, bytes) else value.encode()


async def stored_secrets(node: CoreNode) -> set[bytes]:
    txn = Transaction(node.consensus, node.barrier)
    found: set[bytes] = set()
    async for path in scan_tree(txn, "shared"):
        record = await txn.get(f"shared/{path}")
        try:
            found.update(long_values(record if path.endswith("/salt") else msgspec.msgpack.decode(record)))
        except msgspec.DecodeError, ValueError:
            found.update(long_values(record))
    return found


async def force(sites: Failover) -> set[bytes]:
    for _ in range(2):
        await sites.unsent.apply(force=True)
    return await stored_secrets(sites.paris)


def test_every_plugin_has_a_case_or_no_keys() -> None:
    mounts = {f"{'auth' if plugin.kind == 'auth' else 'mounts'}/{plugin.type}" for plugin in plugins.load(())}
    assert mounts - {kind.mount for kind in KINDS.values()} - WITHOUT_OWN_KEYS == set()


@pytest.mark.parametrize("name", KINDS)
async def test_new_secret_is_added_by_force(name: str) -> None:
    histories = Histories()
    sites = await histories.start(KINDS[name])
    await sites.promote()
    created = await histories.run(sites.london, KINDS[name].create)
    await sites.unsent.apply(force=True)
    assert created <= await stored_secrets(sites.paris)


@pytest.mark.parametrize("name", KINDS)
async def test_primarys_secret_is_not_overwritten(name: str) -> None:
    histories = Histories()
    sites = await histories.start(KINDS[name])
    await sites.promote()
    await histories.run(sites.london, KINDS[name].create)
    own = await histories.run(sites.paris, KINDS[name].create)
    assert own
    assert own <= await force(sites)


@pytest.mark.parametrize("is_replaced", [False, True])
@pytest.mark.parametrize("name", [name for name, kind in KINDS.items() if kind.delete])
async def test_deletion_applies_only_to_the_same_secret(name: str, is_replaced: bool) -> None:
    kind = KINDS[name]
    histories = Histories()
    sites = await histories.start(kind)
    shared = await histories.run(sites.london, kind.create)
    await sites.promote()
    deleted = shared & await histories.run(sites.london, kind.delete)
    assert deleted
    if is_replaced:
        await histories.run(sites.paris, kind.delete)
        assert await histories.run(sites.paris, kind.create) <= await force(sites)
    else:
        assert not deleted & await force(sites)


@pytest.mark.parametrize("name", [name for name, kind in KINDS.items() if kind.edit])
async def test_key_that_the_primary_deleted_stays_deleted(name: str) -> None:
    kind = KINDS[name]
    histories = Histories()
    sites = await histories.start(kind)
    shared = await histories.run(sites.london, kind.create)
    await sites.promote()
    await histories.run(sites.london, kind.edit)
    deleted = shared & await histories.run(sites.paris, kind.delete)
    assert deleted
    assert not deleted & await force(sites)
    [change] = (await sites.unsent.list_changes()).changes
    if "-recover-as" in change["reason"]:
        await sites.unsent.apply(change["path"], recover_as="y")
        assert deleted & await stored_secrets(sites.paris)
        assert await sites.listed() == {}
