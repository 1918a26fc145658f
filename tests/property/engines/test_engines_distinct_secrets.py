"""Objects with equal settings that are due together, and equal items of a batch, each get a secret of their own."""

import itertools
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Any

import msgspec
import pytest
from cryptography import x509
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat
from support.node.core_node import CoreNode, run_due_work
from support.node.engines import mounted_node
from support.pytest_plugins.cheap_secrets import small_rsa_keys
from support.samples.aws import FakeAws
from support.samples.database import FakeDriver
from support.samples.ldap import FakeDirectory

from holdfast.core.identity.oidc.signing import ALGORITHMS
from holdfast.core.plugin import Engine
from holdfast.core.plugin.internal.hooks import resolve_hooks
from holdfast.engines.aws import AwsEngine
from holdfast.engines.database import DatabaseEngine
from holdfast.engines.database.drivers import Connections
from holdfast.engines.kv import KvEngine
from holdfast.engines.ldap import LdapEngine
from holdfast.engines.pki import PkiEngine
from holdfast.engines.transform import TransformEngine
from holdfast.engines.transit import TransitEngine
from holdfast.engines.transit.key_types import TYPES, Family, KeyType
from holdfast.server import plugins

COUNT = 25
NAMES = [f"object-{number}" for number in range(COUNT)]
DAY_S = 86_400


@dataclass(frozen=True, kw_only=True)
class Rotating:
    """A kind of object that gets a new secret within 30 days. NAME stands for each object's name."""

    engine: Callable[[], Engine]
    setup: dict[str, dict] = field(default_factory=dict)
    writes: dict[str, dict]
    read: str
    secret: Callable[[dict], Any]


def database_engine() -> Engine:
    driver = FakeDriver()
    driver.users |= dict.fromkeys(NAMES, "first")
    return DatabaseEngine(Connections({"fake-database-plugin": driver}))


def aws_engine() -> Engine:
    aws = FakeAws()
    aws.users |= {name: set() for name in NAMES}
    return AwsEngine(aws)


def key_settings(kind: KeyType) -> dict:
    return {"type": kind.name} | ({"key_size": 32} if kind.family is Family.HMAC else {})


def transit_key(kind: KeyType) -> Rotating:
    part = "public-key" if kind.has_public_key else "encryption-key" if kind.encrypts else "hmac-key"
    return Rotating(
        engine=TransitEngine,
        writes={"keys/NAME": key_settings(kind) | {"auto_rotate_period": "29d", "exportable": True}},
        read=f"export/{part}/NAME/latest",
        secret=lambda data: tuple(data["keys"].values()),
    )


def certified_key(data: dict) -> bytes:
    key = x509.load_pem_x509_certificate(data["certificate"].encode()).public_key()
    return key.public_bytes(Encoding.DER, PublicFormat.SubjectPublicKeyInfo)


def managed_certificate(key_type: str) -> Rotating:
    return Rotating(
        engine=PkiEngine,
        writes={"managed/certificates/NAME": {"issuer": "self", "subject": "CN=a", "months": 1, "key_type": key_type}},
        read="managed/certificates/NAME/latest",
        secret=certified_key,
    )


STATIC_ROLE = {"username": "NAME", "rotation_period": "29d"}
ROTATING = {
    **{f"transit {kind.name}": transit_key(kind) for kind in TYPES.values()},
    **{f"pki {key_type}": managed_certificate(key_type) for key_type in ("rsa", "ec")},
    "kv": Rotating(
        engine=KvEngine,
        setup={"rotators/default": {"type": "password"}},
        writes={"data/NAME": {"data": {"password": "first"}}, "rotation/NAME": {"after_days": 28}},
        read="data/NAME",
        secret=lambda data: data["data"]["password"],
    ),
    "database": Rotating(
        engine=database_engine,
        setup={"config/db": {"plugin_name": "fake-database-plugin", "connection_url": "fake://", "allowed_roles": "*"}},
        writes={"static-roles/NAME": STATIC_ROLE | {"db_name": "db"}},
        read="static-creds/NAME",
        secret=lambda data: data["password"],
    ),
    "ldap": Rotating(
        engine=lambda: LdapEngine(FakeDirectory()),
        setup={"config": {"url": "ldaps://127.0.0.1", "binddn": "cn=admin", "bindpass": "first"}},
        writes={"static-role/NAME": STATIC_ROLE},
        read="static-cred/NAME",
        secret=lambda data: data["password"],
    ),
    "aws": Rotating(
        engine=aws_engine,
        setup={"config/root": {"access_key": "AKIAEXAMPLE", "secret_key": "first"}},
        writes={"static-roles/NAME": STATIC_ROLE},
        read="static-creds/NAME",
        secret=lambda data: data["secret_key"],
    ),
}
WITHOUT_ROTATION = {
    ("auth", "approle"): "deletes expired secret IDs",
    ("auth", "aws"): "deletes expired entries, and the mount's one retired key",
    ("auth", "azure"): "deletes the mount's one retired secret",
    ("auth", "cert"): "fetches CRLs",
    ("auth", "gcp"): "deletes the mount's one retired key",
    ("auth", "kerberos"): "deletes expired entries",
    ("secret", "gcp"): "deletes accounts, keys and bindings",
    ("secret", "transform"): "deletes expired tokens",
}
"""What the other periodic tasks do instead of generating secrets."""


def test_every_periodic_task_has_a_case() -> None:
    periodic = [plugin for plugin in plugins.load(()) if resolve_hooks(plugin.engine).periodic]
    covered = tuple(type(case.engine()) for case in ROTATING.values())
    others = {(plugin.kind, plugin.type) for plugin in periodic if not isinstance(plugin.engine, covered)}
    assert others == set(WITHOUT_ROTATION)


@pytest.mark.parametrize("case", ROTATING.values(), ids=ROTATING)
async def test_objects_that_are_due_together_all_get_distinct_secrets(case: Rotating) -> None:
    engine = case.engine()
    node = await mounted_node(engine, {})
    mount = "secret" if engine.type == "kv" else engine.type
    await node.jobs.run_periodic()  # drops the empty mounts, whose turn would end a later run early
    secrets = []
    with small_rsa_keys():
        for path, data in case.setup.items():
            await node.ask("update", f"{mount}/{path}", data)
        for name, (path, data) in itertools.product(NAMES, case.writes.items()):
            named = {parameter: name if value == "NAME" else value for parameter, value in data.items()}
            await node.ask("update", f"{mount}/{path}".replace("NAME", name), named)
        for after_s in (3600, 30 * DAY_S):
            await node.jobs.run_periodic(after_s, steps_max=10 * COUNT)
            for name in NAMES:
                data = await node.ask("read", f"{mount}/{case.read}".replace("NAME", name))
                secrets.append(case.secret(data))
    assert len(set(secrets)) == 2 * COUNT


async def test_periodic_step_generates_only_one_rsa_key() -> None:
    settings = {"type": "rsa-2048", "auto_rotate_period": "1d"}
    node = await mounted_node(TransitEngine(), {f"keys/{name}": settings for name in "ab"})
    node.time += DAY_S
    assert await node.periodic_work(TransitEngine()).step()
    assert sorted([(await node.ask("read", f"transit/keys/{name}"))["latest_version"] for name in "ab"]) == [1, 2]


@pytest.mark.parametrize("algorithm", ALGORITHMS)
async def test_oidc_keys_that_are_due_together_all_get_distinct_keys(algorithm: str) -> None:
    node = await CoreNode().bootstrap()
    with small_rsa_keys():
        for name in NAMES:
            await node.ask("update", f"identity/oidc/key/{name}", {"algorithm": algorithm})
            await node.ask("update", f"identity/oidc/role/{name}", {"key": name})
        node.time += DAY_S
        await run_due_work(node.housekeeper())
    response = await node.respond("read", "identity/oidc/.well-known/keys")
    published = (response.data or msgspec.json.decode(response.raw.body))["keys"]
    assert len({key.get("n") or key["x"] for key in published}) == 3 * COUNT  # the past, present and next key


BATCH_ROUTES = {
    *(("transit", route) for route in ("decrypt", "encrypt", "hmac", "rewrap", "sign", "verify")),
    *(("transform", route) for route in ("decode", "encode", "metadata", "tokenized", "tokens", "validate")),
}
TRANSIT_KEYS = [
    pytest.param(kind, settings, id="-".join([kind.name, *settings]))
    for kind in TYPES.values()
    for settings, applies in (
        ({}, True),
        ({"derived": True}, kind.derives),
        ({"derived": True, "convergent_encryption": True}, kind.derives and kind.encrypts),
    )
    if applies
]


def test_every_batch_route_has_a_case() -> None:
    routes = {
        (plugin.type, path.pattern.partition("/")[0])
        for plugin in plugins.load(())
        for path in plugin.engine.paths()
        if any("batch_input" in operation.fields for operation in path.operations.values())
    }
    assert routes == BATCH_ROUTES


async def send_batch(node: CoreNode, path: str, item: dict, result: str) -> set:
    """Send equal items, and return the distinct values of a field of their results."""
    results = (await node.ask("update", path, {"batch_input": [item] * COUNT}))["batch_results"]
    assert [each.get("error") for each in results] == [None] * COUNT
    return {str(each[result]) for each in results}


@pytest.mark.parametrize(("kind", "settings"), TRANSIT_KEYS)
async def test_equal_transit_items_differ_unless_the_algorithm_is_deterministic(kind: KeyType, settings: dict) -> None:
    with small_rsa_keys():
        node = await mounted_node(TransitEngine(), {"keys/k": key_settings(kind) | settings})
    context = {"context": "YQ=="} if settings else {}
    assert len(await send_batch(node, "transit/hmac/k", {"input": "aGk="}, "hmac")) == 1
    if kind.encrypts:
        expected = 1 if "convergent_encryption" in settings else COUNT
        ciphertexts = await send_batch(node, "transit/encrypt/k", context | {"plaintext": "aGk="}, "ciphertext")
        item = context | {"ciphertext": min(ciphertexts)}
        assert len(ciphertexts) == len(await send_batch(node, "transit/rewrap/k", item, "ciphertext")) == expected
        assert await send_batch(node, "transit/decrypt/k", item, "plaintext") == {"aGk="}
    if kind.signs:
        item = context | {"input": "aGk="}
        signatures = await send_batch(node, "transit/sign/k", item, "signature")
        assert len(signatures) == (1 if kind.family in (Family.ECDSA, Family.ED25519) else COUNT)
        assert await send_batch(node, "transit/verify/k", item | {"signature": min(signatures)}, "valid") == {"True"}


@pytest.mark.parametrize(
    ("settings", "expected"),
    [
        ({"type": "tokenization"}, COUNT),
        ({"type": "tokenization", "convergent": True}, 1),
        ({"type": "fpe", "template": "builtin/creditcardnumber", "tweak_source": "generated"}, COUNT),
        ({"type": "fpe", "template": "builtin/creditcardnumber", "tweak_source": "internal"}, 1),
    ],
)
async def test_equal_transform_items_differ_unless_they_are_convergent(settings: dict, expected: int) -> None:
    writes = {"role/r": {"transformations": "t"}, "transformation/t": settings | {"allowed_roles": "r"}}
    node = await mounted_node(TransformEngine(), writes)
    card = "1111-2222-3333-4444"
    encoded = await send_batch(node, "transform/encode/r", {"value": card}, "encoded_value")
    assert len(encoded) == expected
    if settings["type"] == "tokenization":
        token = {"value": min(encoded)}
        assert await send_batch(node, "transform/decode/r", token, "decoded_value") == {card}
        assert await send_batch(node, "transform/validate/r", token, "valid") == {"True"}
        assert len(await send_batch(node, "transform/metadata/r", token, "metadata")) == 1
        assert await send_batch(node, "transform/tokenized/r", {"value": card}, "tokenized") == {"True"}
    if "convergent" in settings:
        assert len(await send_batch(node, "transform/tokens/r", {"value": card}, "tokens")) == 1
