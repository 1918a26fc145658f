"""Generates requests about the object x from the routes that each API declares."""

import base64
import itertools
import json
import re
from collections.abc import Iterator, Mapping
from datetime import UTC, datetime
from typing import Any, NamedTuple

import botocore.session
from support.node.core_node import CoreNode
from support.node.declared import fitting, mounted
from support.released.api_surface import AZURE
from support.samples.pki import authority
from support.vault.vault_transit import GOLDEN
from support.vault_guarantees.objects import DIGEST, MOUNTS, POLICY

from holdfast.core.plugin import Boolean, Duration, Field, Integer
from holdfast.gateways.aws.gateway import _OPERATIONS

_BUNDLE = "\n".join(authority("x"))
_PLAINTEXT_BACKUP = json.loads(GOLDEN.read_text())["keys"]["ed25519"]["backup"]
_DENY = {"Effect": "Deny", "Principal": {"AWS": "arn:aws:iam::000000000000:role/y"}, "Action": "*", "Resource": "*"}
_RESOURCE_POLICY = json.dumps({"Version": "2012-10-17", "Statement": _DENY})
_CAPTURE = re.compile(r"\{([a-z_]+)(?:\.\.\.)?\}")
_ABOUT_OBJECTS = re.compile(r"secret/|transit/|pki/(managed|tidy|config/recovery|root$)|sys/(mounts|remount|kv)")


class Probe(NamedTuple):
    """A request. api: vault, grpc, azure or aws."""

    api: str
    verb: str
    path: str
    body: dict[str, Any]

    def __str__(self) -> str:
        settings = [f"{name}={value}" for name, value in self.body.items() if isinstance(value, int)]
        return " ".join([self.api, self.verb, self.path, *settings])


async def core_probes(node: CoreNode, kind: str, backup: str, *, everything: bool) -> list[Probe]:
    """Return requests for the routes of Vault's API. everything: also gRPC, and the routes of other mounts."""
    own = MOUNTS[kind]
    probes = []
    for mount in await mounted(node, ""):
        for spec in mount.specs:
            pattern = (mount.path + spec.pattern).rstrip("/")
            is_near = bool(_ABOUT_OBJECTS.match(pattern)) and pattern.startswith((own, "sys/"))
            if not (is_near or everything):
                continue
            for path, (operation, declared) in itertools.product(_paths(pattern, own), spec.operations.items()):
                if declared.imports:  # they work only in a new cluster, before it serves requests
                    continue
                body = _body(path, declared.fields, own, backup)
                if "at" in body:  # between the two versions
                    body["at"] = datetime.fromtimestamp(node.time - 90, UTC).isoformat()
                for changes in ({}, *(_variations(declared.fields) if is_near else ())):
                    apis = ("vault", "grpc") if everything and is_near else ("vault",)
                    probes += [Probe(api, operation.value, path, body | changes) for api in apis]
    return probes


def _paths(pattern: str, mount: str) -> Iterator[str]:
    choices = {"version": ["1"], "what": ["signing-key"], "operation": ["sign"], "kind": ["internal"]}
    if pattern.startswith("sys/"):
        choices = {name: [mount, f"{mount}/tune"] for name in ("path", "prefix")}
    for values in itertools.product(*(choices.get(name, ["x"]) for name in _CAPTURE.findall(pattern))):
        yield _CAPTURE.sub("{}", pattern).format(*values)


def _body(path: str, fields: Mapping[str, Field], mount: str, backup: str) -> dict[str, Any]:
    """Return valid parameters, and aim those that can name an object at x."""
    imported = [{"version": 3, "data": {"a": "imported"}}]
    aimed = {
        "data": {"a": "other"},
        "versions": imported if "import" in path else [1, 2],
        "secrets": [{"path": "x", "versions": imported}],
        "backup": _PLAINTEXT_BACKUP if path.startswith("transit/restore") else backup,
        "bundle": _BUNDLE,
        "policy": _RESOURCE_POLICY,
        "plaintext": DIGEST,
        "min_available_version": 2,
        "key_type": "ec",
        "options": {"version": "1"} if path.startswith("sys/") else {},
        "from": mount,
        "to": "moved",
    }
    if path.startswith("sys/kv/"):
        aimed |= {"source": "secret/x", "destination": "secret/y", "path": "secret/x", "prune": True}
    others = {name: field for name, field in fields.items() if name not in aimed}
    return fitting(others) | {name: value for name, value in aimed.items() if name in fields}


def _variations(fields: Mapping[str, Field]) -> Iterator[dict[str, Any]]:
    """Set each flag, limit and period to its extremes."""
    for name, field in fields.items():
        for form, values in ((Boolean, (True, False)), (Duration, (0, 1)), (Integer, (1,))):
            if isinstance(field, form):
                yield from ({name: value} for value in values)


def azure_probes(kind: str, backup: str) -> Iterator[Probe]:
    exportable = POLICY | {"key_props": {"kty": "EC", "exportable": True, "reuse_key": True}}
    bodies: dict[str, Any] = {
        "PUT secrets/x": {"value": "other"},
        "PUT keys/x": {"key": {"kty": "oct", "k": DIGEST.rstrip("=")}},
        "POST keys/x/create": {"kty": "EC"},
        "POST certificates/x/create": {"policy": exportable},
        "PATCH certificates/x/policy": exportable,
        "PATCH certificates/x/pending": {"cancellation_requested": True},
        "POST certificates/x/import": {"value": _BUNDLE},
        f"POST {kind}/restore": {"value": base64.urlsafe_b64encode(base64.b64decode(backup)).decode()},
    }
    for pattern, verbs in AZURE.items():
        path = pattern.replace("{}", "x", 1).replace("/{}", "")
        for verb in verbs.split():
            body = bodies.get(f"{verb} {path}", {})
            yield Probe("azure", verb, f"/{path}", body)
            if verb in ("PUT", "PATCH") or path.endswith("create"):
                for attributes in ({"enabled": False}, {"exportable": True}):
                    yield Probe("azure", verb, f"/{path}", body | {"attributes": attributes})


def aws_probes() -> Iterator[Probe]:
    members = {
        "SecretId": "x",
        "Name": "x",
        "SecretIdList": ["x"],
        "SecretString": "other",
        "ResourcePolicy": _RESOURCE_POLICY,
        "Tags": [{"Key": "a", "Value": "b"}],
        "TagKeys": ["a"],
        "VersionStage": "AWSPREVIOUS",
        "AddReplicaRegions": [{"Region": "eu-west-3"}],
        "RemoveReplicaRegions": ["eu-west-3"],
    }
    model = botocore.session.get_session().get_service_model("secretsmanager")
    for name in sorted(_OPERATIONS.keys() & set(model.operation_names)):
        shape = model.operation_model(name).input_shape
        wanted = {*shape.required_members, "SecretString", "SecretIdList"} & shape.members.keys()
        body = {member: members[member] for member in wanted}
        yield Probe("aws", name, "x", body)
        for member, form in shape.members.items():
            if value := {"boolean": True, "long": 7}.get(form.type_name):
                yield Probe("aws", name, "x", body | {member: value})
