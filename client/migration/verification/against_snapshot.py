"""Compares an imported cluster with its snapshot. Secrets and tokens are read from the cluster in bulk."""

import base64
import hashlib
import math
import re
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from datetime import UTC, datetime
from functools import partial

from holdfast.client.migration import rules
from holdfast.client.migration.snapshot.errors import DECODING_ERRORS
from holdfast.client.migration.snapshot.layout import Mount, Namespace
from holdfast.client.migration.snapshot.records import Records
from holdfast.client.migration.snapshot.registry import is_supported
from holdfast.client.migration.verification import mounts, namespaces, stored
from holdfast.client.migration.verification.comparison import Pair, Recorder
from holdfast.client.migration.verification.objects import Objects, find_objects
from holdfast.client.migration.verification.stored_settings import find_settings
from holdfast.client.migration.verification.stores import ClusterStore, Data
from holdfast.common.migration import kinds
from holdfast.common.migration.properties import select
from holdfast.proto.errors import HoldfastError, NotFound, Unauthenticated, Unavailable

_EXPIRY_MARGIN_S = 2
"""A token that expires within this time is not compared, because the cluster stores whole seconds."""

_NOT_STORED_POLICIES = frozenset(("root", "response-wrapping", "control-group"))
_NOT_MOUNTED = ("system", "identity", "cubbyhole", "agent_registry")
_BUILT_IN = {"OIDC key": {"default"}, "OIDC provider": {"default"}, "OIDC assignment": {"allow_all"}}
"""The objects that exist without a record."""
_OWN_ENTITY = re.compile(r'"identity/entity/(id|name)/\{\{identity\.entity\.\1\}\}"')
"""The templates in Vault's default policy."""


class SnapshotComparison:
    """Compares all namespaces of a snapshot with a cluster.

    samples: for the kinds that can be numerous, the names to compare with the running Vault, by kind and prefix.
    """

    def __init__(self, cluster: ClusterStore, recorder: Recorder, sample_size: int) -> None:
        self.samples: dict[tuple[str, str], list[str]] = {}
        self._cluster = cluster
        self._recorder = recorder
        self._sample_size = sample_size

    def compare(self, source: Sequence[Namespace], tokens: Iterable[stored.Token], own_accessor: str) -> None:
        """Compare everything. own_accessor: that of the cluster's token, which the snapshot need not have."""
        for kind in namespaces.CLUSTER_KINDS:
            self.compare_objects(Objects(kind, ""), source[0].records)
        devices = {device.path: dict[str, object]() for device in source[0].find_mounts("audit")}
        enabled = self._cluster.read("sys/audit") or {}
        self._compare("audit device", "", devices, (), lambda path: {} if rules.audit_path(path) in enabled else None)
        by_namespace: dict[str, list[stored.Token]] = {namespace.path: [] for namespace in source}
        for token in tokens:
            by_namespace[token.namespace].append(token)
        reachable = {""}
        for namespace in source:  # parents first
            if namespace.path in reachable:
                self._compare_namespace(namespace, by_namespace[namespace.path], own_accessor)
                reachable.update(self._compare_children(namespace.path, by_namespace))

    def _compare_children(self, path: str, all_paths: Iterable[str]) -> Iterator[str]:
        """Compare the names of a namespace's children, and yield the paths of those that the cluster serves."""
        below = (other.removeprefix(path) for other in all_paths if other.startswith(path))
        expected = {name: dict[str, object]() for name in below if name.count("/") == 1}
        listed = namespaces.list_namespaces(self._cluster, path)
        self._compare("namespace", path, expected, listed, lambda name: {} if name in listed else None)
        for name in expected.keys() & listed:
            if namespaces.is_locked(self._cluster, path, name):
                self._recorder.fail("namespace", path + name, namespaces.LOCKED)
            else:
                yield path + name

    def _compare_namespace(self, namespace: Namespace, tokens: Sequence[stored.Token], own_accessor: str) -> None:
        path, cluster = namespace.path, self._cluster
        policies = {
            name: {"policy": policy.get("Raw") or None}
            for name, policy in stored.read_objects(namespace.records, "sys/policy/")
            if name not in _NOT_STORED_POLICIES
        }
        listed = set(self._walk("policy", f"{path}sys/policies/acl/")) - _NOT_STORED_POLICIES
        self._compare("policy", path, policies, listed, partial(namespaces.describe_policy, path, cluster))
        self.compare_objects(Objects(kinds.PASSWORD_POLICIES, path), namespace.records)
        entities: Mapping[str, Data] = {}
        groups: Mapping[str, Data] = {}
        for mount in namespace.find_mounts("mounts", "identity"):
            entities, groups = stored.read_identities(mount)
            for object_kind in kinds.OIDC:
                self.compare_objects(Objects(object_kind, path), mount.records)
        for kind, expected, describe in (
            ("entity", entities, partial(namespaces.describe_entity, {})),
            ("group", groups, namespaces.describe_group),
        ):
            prefix = f"{path}identity/{kind}/id/"
            self._compare(kind, prefix, expected, self._walk(kind, prefix), partial(describe, prefix, cluster))
            self._sample(kind, prefix, list(expected))
        merged = [entity_id for entity_id, entity in entities.items() if entity["merged_entity_ids"]]
        self.samples["entity", f"{path}identity/entity/id/"] += merged  # to resolve the entities of sampled tokens
        compared = self._compare_tokens(path, tokens, own_accessor)
        self.samples["token", path] += _choose_representatives(compared, policies, entities, groups)
        self._compare_mounts(namespace)

    def _compare_tokens(self, path: str, tokens: Sequence[stored.Token], own_accessor: str) -> list[stored.Token]:
        """Compare the valid tokens of a namespace, and return them."""
        found = {token["accessor"]: token for token in self._cluster.read_tokens(path)}
        horizon, valid = datetime.now(UTC).timestamp() + _EXPIRY_MARGIN_S, []
        for token in tokens:
            if token.valid_until > horizon:
                valid.append(token)
                self._recorder.record("token", path, token.accessor, token.properties, _to_token(found, token.accessor))
                found.pop(token.accessor, None)
        for accessor, extra in found.items():
            if accessor != own_accessor and (extra["valid_until"] or horizon + 1) > horizon:
                self._recorder.record("token", path, accessor, None, extra)
        self._sample("token", path, [token.accessor for token in valid])
        return valid

    def _compare_mounts(self, namespace: Namespace) -> None:
        path, found = namespace.path, namespaces.read_mounts(self._cluster, namespace.path)
        source = {
            mount.api_path: mount
            for mount in namespace.mounts
            if mount.table != "audit" and mount.type not in _NOT_MOUNTED
        }
        expected = {name: _describe_mount(mount) for name, mount in source.items()}
        self._compare("mount", path, expected, found, lambda name: namespaces.describe_mount(found.get(name)))
        for name in sorted(source.keys() & found.keys()):
            self._compare_contents(namespace, source[name])

    def _compare_contents(self, namespace: Namespace, mount: Mount) -> None:
        base, cluster = namespace.path + mount.api_path, self._cluster
        for objects in find_objects(namespace.path, mount.api_path, mount.type):
            self.compare_objects(objects, mount.records)
        if mount.type != "token" and not is_supported(mount):
            self._compare_plugin_storage(namespace, mount)
        if mount.type == "kv":
            self._compare_secrets(base, mount)
        elif mount.type == "approle":
            imported = set(cluster.list_keys(f"{base}role/"))
            for name, role in stored.read_objects(mount.records, "role/"):
                if name not in imported:
                    continue
                expected = _unexpired(stored.read_secret_ids(mount, name, role), "expiration_time")
                prefix = f"{base}role/{name}/secret-id/"
                describe = partial(mounts.describe_secret_id, f"{base}role/{name}", cluster)
                listed = self._walk("secret ID", prefix)
                self._compare("secret ID", prefix, expected, listed, describe, expiry="expiration_time")
                self._sample("secret ID", prefix, list(expected))
        elif mount.table == "mounts":
            expected = _unexpired(stored.read_leases(namespace, mount), "expire_time")
            listed = self._walk("lease", f"{namespace.path}sys/leases/lookup/{mount.path}")
            describe = partial(mounts.describe_lease, namespace.path, mount.path, cluster)
            self._compare("lease", base, expected, listed, describe, expiry="expire_time")
            self._sample("lease", base, list(expected))

    def _compare_plugin_storage(self, namespace: Namespace, mount: Mount) -> None:
        """Compare a plug-in's records byte for byte. An inactive cluster runs no plug-in that could read them."""
        kind, base = "plug-in record", namespace.path + mount.api_path
        try:
            found = self._cluster.read_plugin_digests(namespace.path, mount.api_path)
        except NotFound as error:  # another type was mounted in its place
            self._recorder.fail(kind, base, error.message)
            return
        for key in mount.records.names():
            with suppress(*DECODING_ERRORS):  # the import reports it
                expected = {"sha256": hashlib.sha256(mount.records.read(key)).hexdigest()}
                self._recorder.record(kind, base, key, expected, found.pop(key, None))
        for key, extra in found.items():
            self._recorder.record(kind, base, key, None, extra)

    def _compare_secrets(self, base: str, mount: Mount) -> None:
        is_versioned = mount.options.get("version") == "2"
        if is_versioned:
            config = select(self._cluster.read(f"{base}config"), "max_versions", "cas_required")
            self._recorder.record("kv configuration", base, "config", stored.read_kv_config(mount), config)
        found = {secret.pop("path"): secret for secret in self._cluster.read_digests(base, is_versioned=is_versioned)}
        paths = []
        for path, expected in stored.read_secrets(mount):
            paths.append(path)
            self._recorder.record("secret", base, path, expected, found.pop(path, None), exact=True)
        for path, extra in found.items():
            self._recorder.record("secret", base, path, None, extra)
        self._sample("secret", base, paths)

    def compare_objects(self, objects: Objects, records: Records) -> None:
        """Compare the objects of one kind. records: those of their mount or namespace."""
        expected = _read_records(objects, records)
        listed = set(self._walk(objects.label, objects.prefix) if objects.kind.is_collection else expected)
        listed -= _BUILT_IN.get(objects.label, set()) - expected.keys()
        if not expected and objects.label in ("pki issuer", "pki key") and "config/ca_bundle" in records:
            return  # the CA of a Vault before 1.11 has no ID
        if objects.label == "pki revocation":  # Vault does not always store a revoked issuer under revoked/
            issuers = stored.read_objects(records, "config/issuer/")
            listed -= {issuer.get("serial_number") for _, issuer in issuers if issuer.get("revoked")} - expected.keys()

        def read(name: str) -> Pair:
            found = objects.describe(self._cluster, name) if name in listed else None
            return find_settings(objects, expected[name], found or {}) if name in expected else None, found

        self._recorder.compare_each(
            objects.label, objects.prefix, sorted({*expected, *listed}), read, base=objects.base
        )

    def _compare(
        self,
        kind: str,
        prefix: str,
        expected: Mapping[str, Data],
        listed: Iterable[str],
        describe: Callable[[str], Data | None],
        *,
        expiry: str = "",
    ) -> None:
        """Compare objects that are read one at a time. expiry: the property after whose time an object is gone."""

        def read(name: str) -> Pair:
            found = describe(name)
            return mounts.unless_expired(expected.get(name), expiry) if expiry else expected.get(name), found

        self._recorder.compare_each(kind, prefix, sorted({*expected, *listed}), read)

    def _walk(self, kind: str, path: str, folder: str = "") -> Iterator[str]:
        try:
            keys = self._cluster.list_keys(path + folder)
        except Unavailable, Unauthenticated:
            raise
        except HoldfastError as error:
            self._recorder.fail(kind, path + folder, f"cannot be listed: {error.message}")
            return
        for key in keys:
            yield from self._walk(kind, path, folder + key) if key.endswith("/") else (folder + key,)

    def _sample(self, kind: str, prefix: str, names: Sequence[str]) -> None:
        """Choose names at even intervals. The records are ordered by hashes or ciphertexts, or else by path."""
        self.samples[kind, prefix] = list(names[:: max(1, -(-len(names) // self._sample_size))])


def _read_records(objects: Objects, records: Records) -> dict[str, Data]:
    """Return the records of a kind, by the names under which the API lists them."""
    location = objects.kind.vault_record or objects.kind.path
    if not objects.kind.is_collection:
        with suppress(*DECODING_ERRORS):
            return {"": dict(records.json(location))} if location in records else {}
        return {}
    if objects.label == "aws denied role tag":
        with suppress(*DECODING_ERRORS):
            return {base64.b64decode(name).decode(): {} for name in records.names(location)}
    if not objects.has_settings:  # serial numbers are stored with hyphens
        return {name.replace("-", ":"): {} for name in records.names(location)}
    found = dict(stored.read_objects(records, location))
    if objects.label == "transit key":
        found.pop("import/wrapping-key", None)  # stored as a key, but served at another path
    return found


def _to_token(found: Mapping[str, Data], accessor: str) -> Data | None:
    if (token := found.get(accessor)) is None:
        return None
    expires = token["expire_time"] and datetime.fromtimestamp(token["expire_time"], UTC)
    properties = {"policies": frozenset(token["policies"]), "bound_cidrs": bool(token["bound_cidrs"])}
    return {**token, **properties, "expire_time": expires}


def _describe_mount(mount: Mount) -> Data:
    properties = {"accessor": mount.accessor or None, "type": mount.written_type.removeprefix("ns_")}
    with suppress(*DECODING_ERRORS):
        config = mount.entry["config"]
        return {**properties, **{name: math.ceil(config.get(name, 0) / 10**9) or None for name in rules.TTLS}}
    return properties


def _unexpired(objects: Iterable[tuple[str, Data]], expiry: str) -> dict[str, Data]:
    return {name: properties for name, properties in objects if mounts.unless_expired(properties, expiry) is not None}


def _choose_representatives(
    tokens: Iterable[stored.Token],
    policies: Mapping[str, Data],
    entities: Mapping[str, Data],
    groups: Mapping[str, Data],
) -> list[str]:
    """Return the accessor of one token for each combination of policies, and for each entity if they have templates."""
    templated = {name for name, policy in policies.items() if "{{" in _OWN_ENTITY.sub("", str(policy["policy"]))}
    chosen: dict[object, str] = {}
    for token in tokens:
        entity_id = token.properties["entity_id"]
        entity = entities.get(entity_id, {})
        holders = (token.properties, entity, *(groups.get(group, {}) for group in entity.get("group_ids") or ()))
        names = frozenset(name for holder in holders for name in holder.get("policies") or ())
        is_individual = not entity or entity["disabled"] or not templated.isdisjoint(names)
        chosen.setdefault((names, entity_id if is_individual else None), token.accessor)
    return list(chosen.values())
