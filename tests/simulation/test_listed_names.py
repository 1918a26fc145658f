"""Every name that a list returns can be read, also between the end of its object and the deletion of its records."""

from collections.abc import Sequence
from functools import partial
from unittest import mock

import pytest
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat
from support.virtual.races.lists import ListReader
from support.virtual.races.run import AREAS, run_case
from support.virtual.races.steps import Step, delete, write
from support.virtual.races.world import Place

from holdfast.cluster.hsm.messages import FoundKey
from holdfast.core.managed_keys.engine import ManagedKeysEngine

_TOKENS = [
    write("auth/token/create", ttl="1h").saving("<parent>", "client_token"),
    write("auth/token/create", ttl="9h").using(token="<parent>"),
    write("auth/token/revoke", token="<parent>").undone(),
    write("sys/leases/revoke-prefix/auth/token/create").undone(),
    write("auth/token/access-key", policies=["default"], ttl="1h", all_regions=True, no_parent=True).undone(),
    write("sys/wrapping/wrap", n=1).using(wrap_ttl_s=600),
]
_SECRET_IDS = [
    write("sys/auth/approle", type="approle"),
    write("auth/approle/role/app", role_id="app", secret_id_ttl="1h"),
    write("auth/approle/role/app/secret-id").saving("<secret>", "secret_id"),
    write("auth/approle/login", role_id="app", secret_id="<secret>").using(token=""),
    delete("sys/auth/approle"),
]
_DELETED_SECRETS = [
    write("secret/config", recovery_window="168h"),
    *(write(f"secret/data/{name}", data={"n": 1}) for name in ("ended", "mixed/ended", "mixed/live", "only/in/ended")),
    *(delete(f"secret/metadata/{name}") for name in ("ended", "mixed/ended", "only/in/ended")),
]
_MANAGED_KEYS = [
    write("sys/managed-keys/pkcs11/ca", key_label="ca"),
    delete("sys/managed-keys/pkcs11/ca"),
]
ENDING = {
    "tokens": ("tokens", _TOKENS, "auth/token/accessors"),
    "secret IDs": ("auth-approle", _SECRET_IDS, "auth/approle/role/{role_name}/secret-id"),
    "deleted secrets": ("kv", _DELETED_SECRETS, "kv/metadata/{path...}"),
    "leases": ("leases", AREAS["leases"].script[:6], "sys/leases/lookup/{prefix...}"),
    "join tokens": ("joining", AREAS["joining"].script[2:5], "sys/join-token"),
    "managed keys": ("settings", _MANAGED_KEYS, "sys/managed-keys/pkcs11"),
}
"""Scripts that leave objects which end: the area that has their plugins, the script, and the list that shows them."""

WITHOUT_SAMPLE = {
    "auth/aws/identity-accesslist",  # an entry needs an EC2 login, and is read without a check of its expiration
    "auth/aws/identity-whitelist",
    "cubbyhole/response",  # a cubbyhole ends with its token, which then cannot list it
    "cubbyhole/{path...}",
    "leasing/gone",  # a plugin for tests
    "sys/control-group/own",  # the reader has no entity
    "sys/join-node",  # the objects of these lists do not end
    "sys/notifications/subscriptions",
    "sys/plugins/catalog/{kind}",
    "sys/storage/raft/snapshot-auto/config",
    "sys/version-history",
    "sys/well-known",
}


@pytest.fixture(autouse=True)
def key_in_the_hsm(monkeypatch: pytest.MonkeyPatch) -> None:
    """A simulated node cannot start the processes of an HSM."""
    key = ec.generate_private_key(ec.SECP256R1()).public_key()
    found = FoundKey(public=key.public_bytes(Encoding.DER, PublicFormat.SubjectPublicKeyInfo), is_extractable=False)
    monkeypatch.setattr(ManagedKeysEngine, "_open", mock.AsyncMock(return_value=found))


def run(reader: ListReader, area: str, script: Sequence[Step]) -> None:
    result = run_case(area, Place.LEADER, 0, partial(reader.run, script=script))
    assert not result.violation, result.report()


@pytest.mark.parametrize(("area", "script", "route"), ENDING.values(), ids=ENDING)
def test_list_omits_ended_objects(area: str, script: Sequence[Step], route: str) -> None:
    reader = ListReader()
    run(reader, area, script)
    assert reader.unreadable == {}
    assert route in reader.sampled


@pytest.mark.exhaustive
@pytest.mark.timeout(900)
def test_every_list_route_returns_only_readable_names() -> None:
    reader = ListReader()
    for name, area in AREAS.items():
        run(reader, name, area.script)
    for name, script, _ in ENDING.values():
        run(reader, name, script)
    assert reader.unreadable == {}
    assert reader.declared - reader.sampled == WITHOUT_SAMPLE, "add a sample to the route's area"
