"""Records in the cluster which objects an import carried, so that a rollback to Vault deletes only those.

An object is named by its path in Vault's API. A mount's path ends in "/".
"""

import base64
import hashlib
import re
from collections.abc import Iterator
from datetime import datetime
from typing import TYPE_CHECKING, Any

from holdfast.client.migration.snapshot.barrier import Barrier
from holdfast.client.migration.snapshot.errors import DECODING_ERRORS
from holdfast.client.migration.snapshot.layout import read_version
from holdfast.client.migration.snapshot.records import Records
from holdfast.client.migration.snapshot.scope import BATCH_BYTES_MAX, Step
from holdfast.common.content_digest import content_digest, field_digests, normalize_credentials
from holdfast.common.migration.terms import Terms
from holdfast.common.migration.versions import MANIFEST_KEY
from holdfast.proto.errors import FailedPrecondition, InvalidArgument, NotFound, Unimplemented

if TYPE_CHECKING:
    from holdfast.client.sync import Client

_MOUNT = re.compile(r"(.*?)sys/import/mount/(mounts|auth)/(.+)")
_NAMESPACE = "sys/import/namespace/"
_POLICY = "sys/import/policy"
_KV_SETTINGS = ("cas_required", "custom_metadata", "delete_version_after", "max_versions")
_NOT_COMPARED = re.compile(r"(^|/)sys/(?!policies/password/|quotas/rate-limit/)|/import/(acme-|(key|wrapping-key)$)")
_ENFORCEMENT_FIELDS = {
    "name": "name",
    "mfa_method_ids": "methods",
    "auth_method_accessors": "accessors",
    "auth_method_types": "types",
    "identity_group_ids": "groups",
    "identity_entity_ids": "entities",
}
_PAGE_OBJECTS_MAX = 2000


class Manifest:
    """The objects of the steps that the cluster has accepted. `add` may be called from several threads."""

    def __init__(self) -> None:
        self._objects: dict[str, str] = {}

    def add(self, client: Client, step: Step) -> None:
        """Record an accepted step."""
        if (step.kind, step.operation) == ("mount", "delete"):  # it was withheld, so Vault must keep it
            self._objects.pop(step.names[0], None)
        else:
            self._objects.update(dict(_objects_of(client, step)))

    def store(self, client: Client, barrier: Barrier) -> None:
        """Send the manifest to the cluster."""
        try:
            cluster_id = Records.open(barrier).json("core/cluster/local/info")["id"]
        except DECODING_ERRORS:  # only a rollback to a new Vault is then possible
            cluster_id = ""
        archive = barrier.archive
        created = archive.created or _find_last_login(Records.open(barrier))
        source = {"source_cluster_id": cluster_id, "source_index": archive.raft_index, "source_time": created}
        pages, size = [dict[str, str]()], 0
        for path, detail in {MANIFEST_KEY: str(read_version(Records.open(barrier))), **self._objects}.items():
            if size > BATCH_BYTES_MAX // 4 or len(pages[-1]) == _PAGE_OBJECTS_MAX:
                pages.append({})
                size = 0
            pages[-1][path] = detail
            size += len(path) + len(detail)
        for number, objects in enumerate(pages):
            page = {"page": number, "objects": objects, "more": number + 1 < len(pages)}
            client.logical.write("sys/import/manifest", source | page)


def _objects_of(client: Client, step: Step) -> Iterator[tuple[str, str]]:
    if step.batch_field:
        for name, item in zip(step.names, step.data[step.batch_field], strict=True):
            yield from _objects_of_item(step, name, item)
    elif step.kind == "mount" and (match := _MOUNT.fullmatch(step.path)):
        yield f"{match[1]}{'auth/' if match[2] == 'auth' else ''}{match[3]}/", step.data["uuid"]
        tuning = {**step.data, **step.data.get("config", {})}
        yield f"sys/tuning/{step.data['uuid']}", field_digests(tuning | tuning.get("user_lockout_config", {}))
    elif step.path.startswith(_NAMESPACE):
        parent, separator, name = step.path.removeprefix(_NAMESPACE).rpartition("/")
        yield f"{parent}{separator}sys/namespaces/{name}", ""
    elif step.path.endswith(_POLICY):
        if not step.data.get("block"):
            digest = content_digest(step.data["policy"].strip())
            yield f"{step.path.removesuffix(_POLICY)}sys/policies/acl/{step.data['name']}", digest
    elif step.kind == "kv secret":
        yield step.names[0], _describe_secret(step.data["secrets"][0])
    elif step.kind == "MFA configuration":
        base = step.path.removesuffix("import/mfa")
        for path in (f"{base}mfa/method/totp/{method['id']}" for method in step.data["methods"]):
            yield path, _read_back(client, path, step)
        for rule in step.data["enforcements"]:
            fields = {name: rule[stored] for name, stored in _ENFORCEMENT_FIELDS.items()}
            yield f"{base}mfa/login-enforcement/{rule['name']}", field_digests(fields)
    elif step.kind == "kv configuration":
        yield f"sys/kv/{step.path}", field_digests(step.data)  # its own path could be that of a secret
    else:
        # An import path is the public path with "import/" after the mount, whose own path may contain that too.
        mount = _common_folder(step.path, step.names[0])
        path = mount + step.path.removeprefix(mount).removeprefix("import/")
        yield path, "" if _NOT_COMPARED.search(step.path) else _describe_object(client, path, step)
        if "import/oidc/key/" in step.path and step.kind == "OIDC key":
            yield from _signing_keys_of(step)


def _signing_keys_of(step: Step) -> Iterator[tuple[str, str]]:
    """Yield the key pairs of a named key, each with its role."""
    base, _, name = step.path.rpartition("import/oidc/key/")
    keys = [(step.data[role], role) for role in ("signing_key", "next_signing_key") if step.data.get(role)]
    keys += [(retired["key"], "") for retired in step.data["retired_keys"]]
    for jwk, role in keys:
        yield f"{base}oidc/signing-key/{name}/{jwk['kid']}", role


def _describe_object(client: Client, path: str, step: Step) -> str:
    """Return the digests of the fields that a rollback compares."""
    folder, _, name = path.rpartition("/")
    if step.kind == "CRL":  # Vault refreshes the serial numbers of a CRL that has a URL
        url = step.data.get("url")
        return field_digests({"url": url} if url else {"serials": step.data.get("serials", "").split()})
    if "connection_uri" in step.data:  # RabbitMQ's connection has no read
        return field_digests(step.data)
    if step.kind == "totp key":
        return _read_back(client, path, step, key=step.data["key"].upper().rstrip("="), skew=step.data.get("skew"))
    if step.path.endswith("/import/ca"):
        path = f"{folder}/config/ca"
    elif step.kind in ("pki issuer", "pki key"):  # imported at issuers/ID, but read at issuer/ID
        path = f"{folder.removesuffix('s')}/{name}"
    return _read_back(client, path, step)


def _read_back(client: Client, path: str, step: Step, **not_read: object) -> str:
    """Return the digests of an object's fields, or "" if it has no read. The cluster spells them as Vault does."""
    try:
        data = client.logical.read(path).data
    except FailedPrecondition, InvalidArgument, NotFound, Unimplemented:
        return ""
    # A read omits credentials.
    sent = {name: value for name, value in normalize_credentials(step.data).items() if isinstance(value, str)}
    return field_digests({**sent, **not_read, **data}) if data else ""


def _objects_of_item(step: Step, name: str, item: Any) -> Iterator[tuple[str, str]]:
    base, _, rest = step.path.rpartition("import/")
    if step.kind == "kv secret":
        yield name, _describe_secret(item)  # without "data/" or "metadata/", because a mount's version can change
    elif step.batch_field == "records":
        yield f"{name.removesuffix(item['key'])}records/{content_digest(item)}", ""
    elif step.batch_field == "tokens":
        terms = Terms(item["expire_time"], item["num_uses"], has_parent=bool(item["parent"]))
        yield f"{base}accessors/{item['accessor']}", terms.encode()
    elif step.batch_field == "leases":
        terms = Terms(datetime.fromisoformat(item["expire_time"]).timestamp() if item["expire_time"] else None)
        yield f"{step.path.removesuffix('import')}lookup/{item['lease_id']}", terms.encode()
    elif step.batch_field == "secret_ids":
        yield f"{base}role/{rest.removeprefix('secret-ids/')}/secret-id/{item['accessor']}", ""
    elif step.batch_field == "groups":
        yield f"{base}group/id/{item['id']}", _describe_member(item, item["parents"])
        if item.get("alias"):
            yield f"{base}group-alias/id/{item['alias']['id']}", _describe_alias(item["alias"], item["id"])
    elif step.batch_field == "entities":
        yield f"{base}entity/id/{item['id']}", _describe_member(item, item["groups"])
        for alias in item.get("aliases") or ():
            yield f"{base}entity-alias/id/{alias['id']}", _describe_alias(alias, item["id"])
        for secret in item.get("totp_secrets") or ():
            key = base64.b32decode(secret["key"] + "=" * (-len(secret["key"]) % 8), casefold=True)
            yield f"{base}mfa/secret/{item['id']}/{secret['method_id']}", hashlib.sha256(key).hexdigest()


def _describe_member(item: Any, group_ids: list[str]) -> str:
    """Return the digests of an entity or a group. Each of its memberships is a field."""
    fields = {name: item.get(name) for name in ("metadata", "policies", "disabled")}
    return field_digests(fields | dict.fromkeys(group_ids, True))


def _describe_alias(alias: Any, owner_id: str) -> str:
    fields = {name: alias.get(name) for name in ("name", "mount_accessor", "custom_metadata")}
    return field_digests(fields | {"canonical_id": owner_id})


def _describe_secret(item: Any) -> str:
    """Return the digest of an unversioned secret, or a versioned one's newest version and metadata digests."""
    if "versions" not in item:
        return content_digest(item["data"])
    fields = {name: item[name] for name in _KV_SETTINGS if name in item}
    fields |= {f"deletion of version {v['version']}": True for v in item["versions"] if "deletion_time" in v}
    return f"{max((version['version'] for version in item['versions']), default=0)} {field_digests(fields)}"


def _common_folder(one: str, other: str) -> str:
    """Return the folders that two paths begin with, with a final "/"."""
    common = ""
    for first, second in zip(one.split("/")[:-1], other.split("/")[:-1], strict=False):
        if first != second:
            break
        common += f"{first}/"
    return common


def _find_last_login(records: Records) -> int:
    """Return when the newest token was created. An export has no time of its own, but is at least that recent."""
    tokens = records.under("sys/token/id/")
    times = (tokens.peek_field(name, "creation_time") for name in tokens.names())
    return max((time for time in times if isinstance(time, int)), default=0)
