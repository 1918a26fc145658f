"""Every authenticated route that a real Vault lacks is declared, together with Vault's routes for its effects."""

import asyncio
from collections.abc import Iterator
from typing import NamedTuple

import pytest
from support.node import declared
from support.processes.http_node import Node
from support.vault.openapi import CAPTURE, Operation, both_documents

from holdfast.core.mounts.undeclared_parameters import Endpoint
from holdfast.core.plugin import Operation as Verb
from holdfast.core.plugin import PathSpec
from holdfast.core.policy.extensions import EXTENSIONS, Extension, extension_of
from holdfast.server.plugins import load

pytestmark = pytest.mark.requires("vault")

METHODS = {"read": "get", "list": "get", "update": "post", "patch": "patch", "delete": "delete"}
UNDOCUMENTED = ("sys/storage/raft/", "sys/events/subscribe/")
"""Vault has these routes with Raft storage and in its paid edition, but the tested document omits them."""
NOT_EXTENSIONS = {
    "cubbyhole": "the top folder, for which Vault's document has no path of its own",
    "kv": "the top folder",
    "secret/metadata": "the top folder",
    "auth/approle/role/{role_name}/local-secret-ids": "Vault can only read it, and a write cannot change it",
}


class Documents(NamedTuple):
    node: Node
    ours: list[Operation]
    vaults: list[Operation]

    def is_in_vault(self, own: Operation) -> bool:
        candidates = (other for other in self.vaults if other.path[:3] == own.path[:3])
        undocumented = own.path.startswith(UNDOCUMENTED) and not own.path.startswith("sys/storage/raft/safety-copies")
        return undocumented or any(own.serves(other) or other.serves(own) for other in candidates)

    def has_route(self, mount: str, route: str) -> bool:
        """Return whether Vault has a route that is written like `Effect.route`."""
        verb, path = route.split(" ")
        path = path[1:] if path.startswith("/") else f"{mount}/{path}"
        path = path.replace("keys/generate/exported", "keys/generate/{type}")
        return self.is_in_vault(Operation(METHODS[verb], path, {}, False, False, False, False))


@pytest.fixture(scope="module")
def documents(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Documents]:
    with Node(tmp_path_factory.mktemp("routes") / "node", vault_mode=False) as node:
        yield Documents(node, *both_documents(node))


def entry(own: Operation) -> Extension | None:
    """Return an operation's entry. The document does not mark a capture that may contain slashes."""
    mount, pattern = own.endpoint
    return extension_of(Endpoint(mount, f"{pattern[:-1]}...}}" if own.greedy else pattern))


async def path_specs() -> dict[Endpoint, PathSpec]:
    engines = {("auth/" if plugin.kind == "auth" else "") + plugin.type: plugin.engine for plugin in load(())}
    system = await declared.mounted(await declared.product(declared.Recorder()), "")
    engines["auth/token"] = next(mount.engine for mount in system if mount.path == "auth/token/")
    return {
        Endpoint(name, spec.pattern.replace("...}", "}")): spec
        for name, engine in engines.items()
        for spec in engine.paths()
    }


def test_exactly_the_routes_that_vault_lacks_are_declared(documents: Documents) -> None:
    ours = [own for own in documents.ours if not own.is_public and own.path not in NOT_EXTENSIONS]
    wrong = [f"{own.verb} {own.path}" for own in ours if (entry(own) is None) is not documents.is_in_vault(own)]
    assert not wrong, "update core/policy/extensions.py"
    used = [entry(own) for own in ours]
    assert not [one.pattern for entries in EXTENSIONS.values() for one in entries if one not in used]


def test_each_extension_names_vaults_routes_or_says_why_there_is_none(documents: Documents) -> None:
    specs, problems = asyncio.run(path_specs()), []
    for own in documents.ours:
        if own.is_public or (extension := entry(own)) is None:
            continue
        mount = own.path.removesuffix(own.endpoint.pattern).removesuffix("/")
        verb = Verb("list" if own.lists_only else {"get": "read", "post": "update"}.get(own.verb, own.verb))
        required = [one.effect.route for one in extension.effects(verb)]
        problems += [f"Vault has no route {route}" for route in required if not documents.has_route(mount, route)]
        effects = specs[own.endpoint].operations[verb].effects if own.endpoint in specs else ()
        if not (
            required or extension.unmatched or any(documents.has_route(mount, one.effect.route) for one in effects)
        ):
            problems.append(f"{verb} {own.path} has no effect with a route in Vault")
        captures = set(CAPTURE.findall(" ".join(required).replace("...}", "}"))) - set(CAPTURE.findall(own.path))
        problems += [f"{own.path} has no capture {name}" for name in captures]
    assert not problems, "update core/policy/extensions.py"


@pytest.mark.parametrize(
    ("pattern", "status"), [("sys/rotate/*", 403), ("sys/rotate*", 200), ("sys/rotate/keyring", 200)]
)
def test_a_node_operation_needs_vaults_route_too(documents: Documents, pattern: str, status: int) -> None:
    node = documents.node
    node.write("sys/policies/acl/app", policy=f'path "{pattern}" {{ capabilities = ["update", "sudo"] }}')
    token = node.http("POST", "/v1/auth/token/create", {"policies": ["app"]})[1]["auth"]["client_token"]
    assert node.http("POST", "/v1/sys/rotate/keyring", {}, headers={"X-Vault-Token": token})[0] == status
