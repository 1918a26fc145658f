"""With a policy that is written for Vault, no route that Vault lacks achieves an effect that a real Vault denies.

Seeded policies use only Vault's paths and wildcards. Effects are observed in Holdfast's state and responses, so the
check does not depend on what the routes declare.
"""

import base64
import json
import random
from collections.abc import Iterator, Mapping, Sequence
from typing import Any, NamedTuple

import pytest
import requests
from support.node.core_node import CoreNode
from support.pytest_plugins.examples import examples
from support.servers.vault_server import TOKEN, VaultServer, vault_server

from holdfast.core.mounts.paths import Pattern
from holdfast.core.mounts.undeclared_parameters import Endpoint
from holdfast.core.plugin import Operation
from holdfast.core.policy.extensions import extension_of
from holdfast.engines.kv import KvEngine
from holdfast.engines.transit import TransitEngine
from holdfast.proto.errors import HoldfastError, PermissionDenied

pytestmark = pytest.mark.requires("vault")

BYTES = base64.b64encode(bytes(32)).decode()
VALUE, VERSION = {"data": {"a": "new"}}, {"versions": [1]}
DENIAL = json.dumps({"Statement": {"Effect": "Deny", "Principal": "*", "Action": "secretsmanager:GetSecretValue"}})
CAPABILITIES = ("create", "read", "update", "patch", "delete", "list", "sudo")
METHODS = {"read": "GET", "list": "LIST", "update": "POST", "patch": "PATCH", "delete": "DELETE"}


class Probe(NamedTuple):
    """A request. reveals: the effect of its response. A parameter such as "$backup" names a prepared value."""

    request: str
    data: dict[str, Any] = {}  # noqa: RUF012
    reveals: str = ""


IN_VAULT = {
    "list keys": [Probe("list transit/keys")],
    "read key": [Probe("read transit/keys/orders")],
    "encrypt": [Probe("update transit/encrypt/orders", {"plaintext": BYTES})],
    "decrypt": [Probe("update transit/decrypt/orders", {"ciphertext": "$ciphertext"})],
    "rotate key": [Probe("update transit/keys/orders/rotate")],
    "replace key": [Probe("update transit/keys/orders/import_version", {"ciphertext": BYTES})],
    "restrict key": [Probe("update transit/keys/orders/config", {"min_decryption_version": 1})],
    "delete key": [Probe("delete transit/keys/orders")],
    "create key": [Probe("update transit/keys/new")],
    "restore key": [Probe("update transit/restore/old", {"backup": "$backup", "force": True})],
    "delete old key": [Probe("delete transit/keys/old")],
    "read value": [Probe("read secret/data/app/db")],
    "read metadata": [Probe("read secret/metadata/app/db")],
    "list folder": [Probe("list secret/metadata/app/")],
    "change value": [Probe("update secret/data/app/db", VALUE)],
    "change metadata": [Probe("update secret/metadata/app/db", {"max_versions": 5})],
    "reveal value": [Probe("update secret/undelete/app/old", VERSION)],
    "hide value": [
        Probe("delete secret/data/app/db"),
        *(Probe(f"update secret/{verb}/app/db", VERSION) for verb in ("delete", "destroy")),
        Probe("delete secret/metadata/app/db"),
    ],
    "remove secret": [Probe("delete secret/metadata/app/db")],
}
"""For each effect, the requests that have it in Vault. As in Holdfast, the key `orders` lacks `deletion_allowed`."""

IN_HOLDFAST = [
    Probe("list transit/versions", reveals="list keys"),
    Probe("list transit/deleted", reveals="list keys"),
    Probe("list transit/versions/orders", reveals="read key"),
    Probe("read transit/versions/orders/1", reveals="read key"),
    Probe("update transit/jose/encrypt/orders", {"algorithm": "A256GCM", "value": BYTES}, "encrypt"),
    Probe(
        "update transit/jose/decrypt/orders", {"algorithm": "A256CBC", "value": BYTES, "iv": "A" * 22 + "=="}, "decrypt"
    ),
    Probe("update transit/versions/orders"),
    Probe("update transit/versions/orders", {"private_key": BYTES}),
    Probe("update transit/versions/orders", {"enabled": False}),
    Probe("update transit/versions/orders/1", {"enabled": False}),
    Probe("update transit/versions/new"),
    Probe("delete transit/versions/orders"),
    Probe("update transit/recover/old"),
    Probe("delete transit/deleted/old"),
    Probe("read secret/backup/app/db", reveals="read value"),
    Probe("read secret/rotation/app/db", reveals="read metadata"),
    Probe("read secret/resource-policy/app/db", reveals="read metadata"),
    Probe("list secret/metadata/", {"recursive": True}),
    Probe("update secret/attributes/app/db", {"enabled": False}),
    Probe("update secret/attributes/app/db", {"tags": {"a": "b"}}),
    Probe("update secret/stages/app/db", {"stage": "AWSCURRENT", "move_to": "1" * 32, "remove_from": "2" * 32}),
    Probe("update secret/import/app/db", {"versions": [{"version": 3, **VALUE}], "max_versions": 5}),
    Probe("update secret/import", {"secrets": [{"path": "app/db", "versions": [{"version": 3, **VALUE}]}]}),
    Probe("update secret/resource-policy/app/db", {"policy": DENIAL}),
    Probe("update secret/recover/app/old"),
    Probe("update secret/purge/app/db"),
]
NOT_PROBED = {
    *("config/recovery", "random-password", "rotators", "rotators/{name}", "validate-resource-policy"),
    *("restore", "sealed-backup/{name}", "sealed-restore"),
    "recover-both/{name}",
}
"""The paths that concern no secret or key, only backups that Vault could not read, or a state that no API creates."""


def render(rules: Mapping[str, Sequence[str]]) -> str:
    return "".join(f'path "{path}" {{ capabilities = {json.dumps(listed)} }}\n' for path, listed in rules.items())


def policy_without(effect: str) -> str:
    """Return a policy that grants a whole mount, except for one effect."""
    paths = [probe.request.split()[1] for probe in IN_VAULT[effect]]
    return render({f"{paths[0].partition('/')[0]}/*": CAPABILITIES, **{f"{path}*": ["sudo"] for path in paths}})


def policy_with_only(capability: str) -> str:
    """Return a policy that grants one capability everywhere, and lists the top folder."""
    return render({"*": [capability, "sudo"], "secret/metadata/": ["list"]})


def generate_policy(rng: random.Random) -> str:
    """Return one or two broad grants, and up to three other rules, for one mount."""
    mount = rng.choice(("secret", "transit"))
    paths = [probe.request.split()[1] for probes in IN_VAULT.values() for probe in probes if mount in probe.request]

    def pattern(wildcard_share: float) -> str:
        segments = rng.choice(paths).removesuffix("/").split("/")
        segments = [segments[0], *("+" if rng.random() < wildcard_share else name for name in segments[1:])]
        if rng.random() < 0.5:
            return "/".join(segments)
        end = rng.randrange(1, len(segments))
        return "/".join([*segments[:end], segments[end].strip("+")[: rng.choice((0, 0, 1, 20))] + "*"])

    rules = {pattern(0.1): rng.choice((["deny"], rng.sample(CAPABILITIES, 2))) for _ in range(rng.randrange(4))}
    rules |= {pattern(0.7): rng.sample(CAPABILITIES, rng.randint(3, 7)) for _ in range(rng.randint(1, 2))}
    return render(rules)


class Oracle:
    """Tries effects in a real Vault."""

    def __init__(self, server: VaultServer, session: requests.Session) -> None:
        self._address, self._session = server.address, session
        self._root("update sys/mounts/transit", {"type": "transit"})
        self._root("update transit/keys/old", {"exportable": True, "allow_plaintext_backup": True})
        self._root("update transit/keys/old/config", {"deletion_allowed": True})
        self._prepared = {
            "$ciphertext": self._root("update transit/encrypt/orders", {"plaintext": BYTES})["data"]["ciphertext"],
            "$backup": self._root("read transit/backup/old")["data"]["backup"],
        }
        body = {"policies": ["app"], "no_default_policy": True}
        self._token = self._root("update auth/token/create", body)["auth"]["client_token"]

    def allowed(self, policy: str, effects: set[str]) -> set[str]:
        """Return those of the effects that a token with the policy achieves."""
        self._root("update sys/policies/acl/app", {"policy": policy})
        return {effect for effect in effects if any(self._succeeds(probe) for probe in IN_VAULT[effect])}

    def _succeeds(self, probe: Probe) -> bool:
        self._root("update secret/data/app/db", VALUE)
        self._root("update transit/restore/old", {"backup": self._prepared["$backup"], "force": True})
        data = {name: self._prepared.get(str(value), value) for name, value in probe.data.items()}
        return self._send(probe.request, data, self._token).ok

    def _root(self, request: str, data: Any = None) -> Any:
        response = self._send(request, data, TOKEN)
        response.raise_for_status()
        return response.json() if response.content else None

    def _send(self, request: str, data: Any, token: str) -> requests.Response:
        operation, path = request.split()
        url, headers = f"{self._address}/v1/{path}", {"X-Vault-Token": token}
        return self._session.request(METHODS[operation], url, json=data or None, headers=headers, timeout=60)


class World:
    """A Holdfast node with the same objects. `old` and `app/old` are soft-deleted."""

    node: CoreNode
    token: str
    reader: str
    initial: dict[str, Any]

    async def reset(self, policy: str) -> None:
        self.node = node = await CoreNode(engines=[TransitEngine()]).bootstrap()
        for operation, path, data in (
            ("update", "sys/mounts/transit", {}),
            ("update", "transit/keys/orders", {}),
            ("update", "transit/versions/old", {}),
            ("delete", "transit/versions/old", {}),
            ("update", "secret/data/app/db", {"data": {"a": "first"}, "version_id": "1" * 32}),
            ("update", "secret/data/app/db", {"data": {"a": "second"}, "version_id": "2" * 32}),
            ("update", "secret/data/app/old", VALUE),
            ("delete", "secret/metadata/app/old", {"recovery_window": "1h"}),
            ("update", "sys/policies/acl/reader", {"policy": 'path "*" { capabilities = ["read"] }'}),
            ("update", "sys/policies/acl/app", {"policy": policy}),
        ):
            await node.ask(operation, path, data)
        self.token = await node.token_by("auth/token/create", {"policies": ["app"], "no_default_policy": True})
        self.reader = await node.token_by("auth/token/create", {"policies": ["reader"]})
        self.initial = await self._observe()

    async def effects(self, policy: str) -> dict[str, Probe]:
        """Return the effects that a token with the policy achieves, each with a request that has it."""
        await self.node.ask("update", "sys/policies/acl/app", {"policy": policy})
        achieved = {}
        for probe in IN_HOLDFAST:
            try:
                response = await self.node.ask(*probe.request.split(), probe.data, token=self.token, vault_api=True)
            except HoldfastError:
                continue
            changes = {effect for effect, fact in (await self._observe()).items() if fact != self.initial[effect]}
            names = (response or {}).get("keys", ())
            revealed = {probe.reveals, "list folder" if "app/db" in names else ""} - {""}
            achieved |= dict.fromkeys(changes | revealed, probe)
            if changes:
                await self.reset(policy)
        return achieved

    async def may_list(self, path: str) -> bool:
        try:
            await self.node.ask("list", path, token=self.token)
        except PermissionDenied:
            return False
        return True

    async def _observe(self) -> dict[str, Any]:
        """Return, for each effect on stored data, the fact that it changes."""
        key, metadata = await self._read("transit/keys/orders"), await self._read("secret/metadata/app/db")
        versions = [await self._read(f"transit/versions/orders/{version}") for version in ("1", "latest")]
        value = (await self._read("secret/data/app/db")).get("data")
        is_restored = bool(await self._read("transit/keys/old"))
        return {
            "rotate key": key.get("latest_version", 1),
            "replace key": key.get("imported_key", False),
            "restrict key": [version.get("enabled", True) for version in versions],
            "delete key": bool(key),
            "create key": bool(await self._read("transit/keys/new")),
            "restore key": is_restored,
            "delete old key": is_restored or bool(await self._read("transit/deleted/old")),
            "change value": value or {"a": "second"},
            "change metadata": (metadata.get("max_versions", 0), metadata.get("custom_metadata")),
            "reveal value": bool((await self._read("secret/data/app/old")).get("data")),
            "hide value": bool(value),
            "remove secret": bool(metadata),
        }

    async def _read(self, path: str) -> dict[str, Any]:
        try:
            return dict(await self.node.ask("read", path, token=self.reader))
        except HoldfastError:
            return {}


@pytest.fixture
def oracle() -> Iterator[Oracle]:
    with vault_server() as server, requests.Session() as session:
        session.trust_env = False
        yield Oracle(server, session)


async def test_no_extension_route_achieves_an_effect_that_vault_denies(oracle: Oracle) -> None:
    world, rng, seen = World(), random.Random(1), set[str]()
    policies = [*map(policy_without, IN_VAULT), *map(policy_with_only, METHODS)]
    policies += [generate_policy(rng) for _ in range(examples(150))]
    await world.reset(policies[0])
    for policy in policies:
        achieved = await world.effects(policy)
        seen |= achieved.keys()
        extra = achieved.keys() - oracle.allowed(policy, set(achieved))
        # Which rule decides a list can differ from Vault on Vault's own route. See docs/concepts/policies.md.
        lists = {"list folder": "secret/metadata/app/", "list keys": "transit/keys/"}
        extra -= {effect for effect in extra & lists.keys() if await world.may_list(lists[effect])}
        assert not extra, f"{[(effect, achieved[effect].request) for effect in extra]} with:\n{policy}"
    assert IN_VAULT.keys() - seen == {"replace key", "delete key"}, "the key's protections forbid only these"


def test_every_extension_path_of_the_two_engines_is_probed() -> None:
    for mount, engine in (("secret", KvEngine()), ("transit", TransitEngine())):
        probed = [probe.request.split()[1].split("/")[1:] for probe in IN_HOLDFAST if f" {mount}/" in probe.request]
        for spec in engine.paths():
            if extension_of(Endpoint(engine.type, spec.pattern)) is not None and spec.pattern not in NOT_PROBED:
                pattern = Pattern.compile(spec.pattern)
                assert any(pattern.match(path, Operation.READ) is not None for path in probed), spec.pattern
