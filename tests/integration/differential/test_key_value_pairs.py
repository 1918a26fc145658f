"""Each map parameter that Vault's OpenAPI document lets a client write as KEY=VALUE."""

import re
from collections.abc import Iterator, Mapping
from typing import Any

from support.differential import Servers
from support.node import declared

from holdfast.core.plugin import Field, Operation
from holdfast.server.plugins import load

NOT_IN_VAULT = {"transform"}
VALUE = "1"


def shape(path: str) -> str:
    return re.sub(r"\{.*?\}", "*", path).strip("/")


def pair_parameters(document: Mapping[str, Any]) -> Iterator[tuple[str, str]]:
    for path, operations in document["paths"].items():
        content = operations.get("post", {}).get("requestBody", {}).get("content", {})
        if reference := content.get("application/json", {}).get("schema", {}).get("$ref"):
            properties = document["components"]["schemas"][reference.rpartition("/")[2]].get("properties", {})
            yield from ((shape(path), one) for one, schema in properties.items() if schema.get("format") == "kvpairs")


async def our_writes() -> dict[str, Mapping[str, Field]]:
    mounts = {f"{'auth/' * (one.kind == 'auth')}{one.type}/": one.engine.paths() for one in load(())}
    node = await declared.product(declared.Recorder())
    mounts |= {mount.path: mount.specs for mount in await declared.mounted(node, "")}
    return {
        shape(prefix + path.pattern): operation.fields
        for prefix, paths in mounts.items()
        for path in paths
        for kind, operation in path.operations.items()
        if kind in (Operation.CREATE, Operation.UPDATE)
    }


async def test_pairs_are_read_like_the_map(servers: Servers) -> None:
    vault = servers.all[1]
    with servers.compare("key-value-pairs"):
        for plugin in load(()):
            if plugin.type not in NOT_IN_VAULT:
                table = "auth" if plugin.kind == "auth" else "mounts"
                vault.send("POST", f"sys/{table}/{plugin.type}", {"type": plugin.type})
        document = vault.send("GET", "sys/internal/specs/openapi").body
    writes = await our_writes()
    compared = set()
    for path, name in pair_parameters(document):
        if field := writes.get(path, {}).get(name):
            key = next(iter(getattr(field, "members", None) or ["key"]))
            expected = field.read({key: VALUE}, name)
            assert field.read(f"{key}={VALUE}", name) == field.read([f"{key}={VALUE}"], name) == expected, (path, name)
            compared.add(name)
    assert compared >= {"claim_mappings", "credential_config", "custom_endpoint", "metadata", "options"}


def test_claim_mappings_as_pairs(servers: Servers) -> None:
    role = {"role_type": "jwt", "user_claim": "sub", "bound_subject": "ci", "claim_mappings": ["email=email", "/a/b=c"]}
    with servers.compare("key-value-pairs"):
        for server in servers.all:
            server.send("POST", "sys/auth/jwt", {"type": "jwt"})
            assert server.send("POST", "auth/jwt/role/ci", role).status < 300
            assert server.send("GET", "auth/jwt/role/ci").body["data"]["claim_mappings"] == {
                "email": "email",
                "/a/b": "c",
            }
