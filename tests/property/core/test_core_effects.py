"""A restriction on an effect holds on every route that has the effect.

This covers KV, transit and PKI. See `test_core_effects_all_mounts.py` for the other mounts, and
`tests/unit/gateways/test_gateways_effects.py` for the protocols.
"""

import asyncio
import base64
import json
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from typing import Any

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from hypothesis import given, settings
from hypothesis import strategies as st
from support.node.core_node import CoreNode
from support.pytest_plugins.examples import examples

from holdfast.core.plugin import Operation, PathSpec
from holdfast.core.plugin.effects import Check, Effect, Via, with_effects
from holdfast.engines.kv import KvEngine
from holdfast.engines.kv.effects import AWS_ACTIONS
from holdfast.engines.pki import PkiEngine
from holdfast.engines.transit import TransitEngine
from holdfast.proto.errors import HoldfastError, PermissionDenied

ENGINES = {"secret": KvEngine(), "transit": TransitEngine(), "pki": PkiEngine()}
ALL = '["create", "read", "update", "patch", "delete", "list", "sudo"]'
CLIENT, OTHER_NETWORK = "10.0.0.1:4000", "192.0.2.0/24"


def _base64(value: bytes) -> str:
    return base64.b64encode(value).decode()


_KEY = ec.generate_private_key(ec.SECP256R1())
_CSR = (
    x509.CertificateSigningRequestBuilder()
    .subject_name(x509.Name([x509.NameAttribute(x509.NameOID.COMMON_NAME, "a.example.com")]))
    .sign(_KEY, hashes.SHA256())
    .public_bytes(serialization.Encoding.PEM)
    .decode()
)
_CERTIFICATE = {"issuer": "obj", "subject": "CN=a.example.com", "key_type": "ec"}
_VERSIONS = {"versions": [{"version": 2, "data": {"a": "b"}}]}
_CHANGES: Mapping[str, dict[str, Any]] = {
    "secret.configure": {"max_versions": 3},
    "secret.change_key": {"key": "transit/obj"},
    "secret.replicate": {"replicas": ["west"]},
    "secret.tag": {"custom_metadata": {"a": "b"}},
}
_REQUIRED = {
    "csr": _CSR,
    "common_name": "a.example.com",
    "algorithm": "A256GCM",
    "value": "AAAA",
    "versions": [1],
    "stage": "blue",
    "policy": '{"Statement": {"Effect": "Allow", "Principal": "*", "Action": "*"}}',
}
_CAPTURES = {
    **dict.fromkeys(("path", "name", "role", "destination"), "obj"),
    "version": "1",
    "algorithm": "sha2-256",
    "what": "encryption-key",
    "issuer": "default",
    "key": "default",
    "kind": "internal",
    "count": "8",
    "origin": "platform",
}


@dataclass(frozen=True)
class Way:
    """One route of one effect."""

    mount: str
    effect: Effect
    via: Via
    spec: PathSpec

    def __str__(self) -> str:
        return f"{self.mount}: {self.effect.name} by {self.via.route}"

    def captures(self) -> dict[str, str]:
        is_new = self.via.only_on is Operation.CREATE or self.effect.name in ("key.import", "key.restore")
        chosen = {name: next(iter(values)) for name, values in self.via.captures.items()}
        return {**_CAPTURES, **({"name": "new"} if is_new else {}), **chosen, **self.via.fixed}

    def path(self) -> str:
        return f"{self.mount}/{Effect('', self.via.route).path(self.captures())}"

    def canonical_path(self) -> str:
        return f"{self.mount}/{self.effect.path(self.captures())}"


def _ways() -> Iterator[Way]:
    for mount, engine in ENGINES.items():
        for spec in engine.paths():
            for operation, declaration in spec.operations.items():
                if operation is not Operation.CREATE:
                    yield from (Way(mount, one.effect, one.via, spec) for one in declaration.effects)


WAYS = [way for way in _ways() if way.via.check is not Check.WILDCARD]
"""`test_core_wildcard_grants.py` covers the effects that are checked only for a wildcard."""
SECOND_WAYS = [way for way in WAYS if way.path() != way.canonical_path() and way.via.route != "delete root"]
"""`delete root` requires sudo and names objects by generated IDs; `test_core_effects_all_mounts.py` covers it."""


class World:
    """A namespace with a secret, a key and a PKI role, all named "obj"."""

    def __init__(self, node: CoreNode, namespace: str) -> None:
        self.node, self.namespace = node, namespace

    @classmethod
    async def create(cls, mount: str, namespace: str = "") -> World:
        node = await CoreNode(engines=[TransitEngine(), PkiEngine()]).bootstrap()
        world = cls(node, namespace)
        if namespace:
            await node.ask("update", f"sys/namespaces/{namespace}")
            await world.root("sys/mounts/secret", {"type": "kv"})
        await world.root("sys/mounts/transit")
        await world.root("transit/keys/obj")
        await world.root("secret/data/obj", {"data": {"a": "b"}})
        if mount == "pki":
            await world.root("sys/mounts/pki", {"config": {"max_lease_ttl": "87600h"}})
            await world.root("pki/root/generate/internal", {"common_name": "CA", "key_type": "ec", "ttl": "87600h"})
            await world.root("pki/roles/obj", {"allow_any_name": True, "key_type": "ec"})
            await world.root("pki/managed/certificates/obj", {**_CERTIFICATE, "issuer": "self"})
        return world

    async def root(self, path: str, data: dict[str, Any] | None = None, operation: str = "update") -> Any:
        return await self.node.ask(operation, path, data, namespace=self.namespace)

    async def token(self, policy: str) -> str:
        await self.root("sys/policies/acl/app", {"policy": policy})
        data = {"policies": ["app"], "no_default_policy": True}
        return await self.node.token_by("auth/token/create", data, namespace=self.namespace)

    async def parameters(self, way: Way) -> dict[str, Any]:
        """Return parameters with which the route has the effect."""
        route, changes = way.via.route, _CHANGES.get(way.effect.name, {})
        if route == "update import":
            return {"secrets": [{"path": "obj", **_VERSIONS, **changes}]}
        if route.startswith("update managed/import/"):
            pair = await self.root("pki/issue/obj", {"common_name": "a.example.com", "private_key_format": "pkcs8"})
            bundle = f"{pair['private_key']}\n{pair['certificate']}"
            return {**_CERTIFICATE, "bundle": bundle, "content_type": "application/x-pem-file"}
        if way.effect.name == "key.restore" and way.via.in_handler:
            return {"backup": await self._backup("sealed-" if "sealed" in route else "")}
        if way.effect.name.startswith("key.import") and way.via.in_handler:
            return {"private_key": _base64(bytes(32))}
        special: Mapping[str, dict[str, Any]] = {
            "update data/{path...}": {"data": {"a": "c"}, **({"settings": changes} if changes else {})},
            "patch data/{path...}": {"data": {"a": "c"}},
            "update import/{path...}": {**_VERSIONS, **changes},
            "update metadata/{path...}": changes,
            "patch metadata/{path...}": changes,
            "update attributes/{path...}": {"tags": {"a": "b"}} if changes else {},
            "update managed/certificates/{name}": _CERTIFICATE,
            "update managed/policies/{name}": _CERTIFICATE,
            "update managed/issuers/{name}": {"role": "obj"},
        }
        if route in special:
            return special[route]
        fields = way.spec.operations[Operation(route.partition(" ")[0])].fields
        required = {name: _REQUIRED.get(name, "AAAA") for name, field in fields.items() if field.required}
        return {**required, **({"key_type": "ec"} if "key_type" in fields else {})}

    async def _backup(self, prefix: str) -> str:
        await self.root("transit/keys/new", {"exportable": True, "allow_plaintext_backup": True})
        backup = await self.root(f"transit/{prefix}backup/new", operation="read")
        await self.root("transit/keys/new/config", {"deletion_allowed": True})
        await self.root("transit/keys/new", operation="delete")
        return str(backup["backup"])

    async def is_denied(self, way: Way, token: str, data: dict[str, Any]) -> bool:
        operation = way.via.route.partition(" ")[0]
        try:
            await self.node.ask(
                operation, way.path(), data, token=token, namespace=self.namespace, remote_address=CLIENT
            )
        except HoldfastError as error:
            return isinstance(error, PermissionDenied)
        return False


def _rule(path: str, capabilities: str = ALL, more: str = "") -> str:
    return f'path "{path}" {{ capabilities = {capabilities}\n{more} }}\n'


RESTRICTIONS = {
    "deny": ('["deny"]', ""),
    "no capability": ('["sudo"]', ""),
    "network condition": (ALL, f'bound_cidrs = ["{OTHER_NETWORK}"]'),
    "required parameter": (ALL, 'required_parameters = ["absent"]'),
    "wrapping": (ALL, 'min_wrapping_ttl = "1m"'),
    "network rule": (ALL, ""),
}


@settings(max_examples=examples(100), deadline=None)
@given(
    way=st.sampled_from(SECOND_WAYS),
    restriction=st.sampled_from(sorted(RESTRICTIONS)),
    is_glob=st.booleans(),
    has_own_grant=st.booleans(),
    namespace=st.sampled_from(["", "team"]),
)
def test_a_restriction_on_the_canonical_route_holds_on_every_route_of_the_effect(
    way: Way, restriction: str, *, is_glob: bool, has_own_grant: bool, namespace: str
) -> None:
    operation, canonical = way.effect.operation, way.canonical_path()
    if operation in (Operation.LIST, Operation.DELETE) and restriction in ("required parameter", "no capability"):
        restriction = "deny"  # policies do not constrain the parameters of these operations
    if is_glob and not way.path().startswith(canonical[:-1]):
        canonical = canonical[:-1] + "*"
    elif way.path().startswith(canonical) and restriction == "network rule":
        has_own_grant = False
    policy = _rule("*")
    if has_own_grant and way.via.check is not Check.NOT_EXCLUDED and restriction != "no capability":
        policy += _rule(way.path())

    async def run() -> None:
        world = await World.create(way.mount, namespace)
        data, token = await world.parameters(way), await world.token(policy)
        if not way.via.in_handler and way.via.route.startswith(("read", "update jose", "update sign", "update hmac")):
            assert not await world.is_denied(way, token, data)  # the decision is now cached
        if restriction == "network rule":
            rule = {"path": canonical, "cidrs": OTHER_NETWORK, "mode": "enforced"}
            await world.root("sys/network-rules/rule/r", rule)
        else:
            await world.root("sys/policies/acl/app", {"policy": policy + _rule(canonical, *RESTRICTIONS[restriction])})
        assert await world.is_denied(way, token, data), way

    asyncio.run(run())


@pytest.mark.parametrize("way", SECOND_WAYS, ids=str)
async def test_equivalent_route_is_denied_only_with_deny_rule(way: Way) -> None:
    world = await World.create(way.mount)
    data = await world.parameters(way)
    assert await world.is_denied(way, await world.token(_rule("*") + _rule(way.canonical_path(), '["deny"]')), data)
    assert not await world.is_denied(way, await world.token(_rule("*")), data)


@pytest.mark.parametrize("way", [way for way in SECOND_WAYS if way.via.check is not Check.GRANTED], ids=str)
async def test_a_grant_of_the_route_alone_is_enough_and_overrides_a_broader_denial(way: Way) -> None:
    world = await World.create(way.mount)
    helpers = _rule("transit/encrypt/obj") if way.mount == "secret" else _rule("transit/versions/new")
    own = _rule(f"{way.mount}/*", '["deny"]') + _rule(way.path())
    assert not await world.is_denied(way, await world.token(own + helpers), await world.parameters(way))


@pytest.mark.parametrize("way", [way for way in WAYS if way.effect in AWS_ACTIONS], ids=str)
async def test_a_resource_policy_denies_an_effect_on_every_route(way: Way) -> None:
    world = await World.create(way.mount)
    token, data = await world.token(_rule("*")), await world.parameters(way)
    statement = {"Effect": "Deny", "Principal": "*", "Action": f"secretsmanager:{AWS_ACTIONS[way.effect]}"}
    await world.root("secret/resource-policy/obj", {"policy": json.dumps({"Statement": statement})})
    assert await world.is_denied(way, token, data)
    await world.root("secret/resource-policy/obj", operation="delete")
    assert not await world.is_denied(way, token, data)


def test_an_effect_cannot_name_a_route_that_does_not_exist() -> None:
    with pytest.raises(ValueError, match="update missing"):
        with_effects(KvEngine().paths(), [Effect("secret.lose", "update missing")])
