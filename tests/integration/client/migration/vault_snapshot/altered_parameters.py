"""Verification names each declared parameter of each kind in the catalog, if the cluster returns another value.

The objects are those of all areas. A value is altered in the cluster's response, because many parameters cannot be
written alone, or without an external system. The read-back tests show that a read returns what was written.
These tests come first in alphabetical order, because later ones delete objects.
"""

import contextlib
from concurrent.futures import ThreadPoolExecutor
from fnmatch import fnmatchcase
from functools import cache
from typing import Any

from support.vault.vault_snapshots import RaftVault

from holdfast.client.migration.json_api import JsonApi
from holdfast.client.migration.snapshot.importer import open_snapshot
from holdfast.client.migration.snapshot.layout import read_namespaces
from holdfast.client.migration.snapshot.records import Records
from holdfast.client.migration.snapshot.seals import ShamirSeal
from holdfast.client.migration.snapshot.unseal_keys import parse_keys
from holdfast.client.migration.verification import namespaces
from holdfast.client.migration.verification.against_snapshot import SnapshotComparison
from holdfast.client.migration.verification.comparison import Comparison, Recorder
from holdfast.client.migration.verification.objects import Objects, compare_objects, find_objects
from holdfast.client.migration.verification.reported import ReportedObjects
from holdfast.client.migration.verification.stores import ClusterStore, Store, VaultStore
from holdfast.common.migration import kinds
from holdfast.common.migration.declared import PARAMETERS
from holdfast.common.migration.findings import Finding

CREDENTIALS = {
    *("bindpass", "client_secret", "client_tls_key", "credentials", "keytab", "oidc_client_secret", "password"),
    *("password_hash", "private_key", "secret", "secret_key", "service_account_jwt", "token_reviewer_jwt"),
}
"""No read returns these."""

NOT_COMPARED = {
    # Inputs that a read does not return, or returns in another form.
    "auth/cert/crls/*": "crl url",
    "ldap/static-role/*": "skip_import_rotation",
    "pki/config/auto-tidy": "tidy_revocation_list",
    "ssh/config/ca": "generate_signing_key key_bits key_type managed_key_id managed_key_name",
    "ssh/roles/*": "issuer_ref key_bits",  # Vault lacks issuer_ref
    "totp/keys/*": "enabled exported generate key key_size qr_size skew url",  # Vault lacks enabled
    "transit/keys/*": "context parameter_set",
    # Vault has no such setting, or has it at another path.
    "auth/azure/role/*": "vault_matching",
    "auth/gcp/role/*": "vault_matching",
    "aws/roles/*": "vault_session_names",
    "auth/kerberos/config": "alias_metadata token_bound_cidrs token_explicit_max_ttl token_max_ttl"
    " token_no_default_policy token_num_uses token_period token_policies token_ttl token_type",
    "auth/radius/config": "reauthenticate_on_renewal require_message_authenticator",
    "database/config/*": "plugin_version",
    "identity/oidc/provider/*": "keep_session",
    "pki/key/*": "enabled",
}

NOT_IN_CATALOG = (
    *("*/callback", "*/login", "*/lookup", "aws/creds/*", "aws/sts/*", "gcp/key/*", "totp/code/*"),  # no objects
    *("*-whitelist", "*-blacklist", "identity/mfa/method/totp"),  # second paths
    *("identity/*/id/*", "identity/*/name/*"),  # entities and groups have their own comparison
    *("*/config/bearer", "*/config/recovery", "transform/*", "transit/versions/*"),  # not imported
    *("ssh/issuer/*", "ssh/config/issuers"),  # only the default is imported, and compared at config/ca
    *("pki/acme/mgmt/*", "sys/quotas/lease-count/*"),  # listed as not compared
)

READ_AS = {"enable": "enabled", "method_name": "name", "root_rotation_statements": "root_credentials_rotate_statements"}

BUILT_IN = [Objects(kind, "") for kind in (*namespaces.CLUSTER_KINDS, *namespaces.NAMESPACE_KINDS)]
CATALOG = [
    *BUILT_IN,
    *(objects for name in kinds.ENGINES for objects in find_objects("", "mount/", name)),
    *(objects for name in (*kinds.AUTH_METHODS, "token") for objects in find_objects("", "auth/mount/", name)),
]


def fill(vault: RaftVault, stack: contextlib.ExitStack) -> None:
    """Set a parameter that Vault otherwise omits."""
    vault.write("sys/auth/verified", type="kerberos")
    vault.write("auth/verified/config/ldap", url="ldap://127.0.0.1:1", use_pre111_group_cn_behavior=True)


def alter(value: Any) -> Any:
    if isinstance(value, bool):
        return not value
    if isinstance(value, int | float):
        return value + 7
    if isinstance(value, dict):
        return {**value, "altered": ""}
    return [*value, "altered"] if isinstance(value, list) else f"{value or ''}7s"


class AlteringStore:
    """Reads each path of a store once, and alters the field `altered` wherever a response has it."""

    def __init__(self, store: Store) -> None:
        self._read = cache(store.read)
        self.list_keys = cache(store.list_keys)
        self.look_up = store.look_up
        self.altered = ""

    def read(self, path: str) -> Any:
        data = self._read(path)
        if data and self.altered in data:
            return {**data, self.altered: alter(data[self.altered])}
        if data and self.altered and (details := data.get("connection_details")) is not None:
            is_hidden = self.altered in CREDENTIALS
            return data if is_hidden else {**data, "connection_details": {**details, self.altered: "altered"}}
        if data and self.altered == "credential_config":  # omitted while it is empty
            return {**data, self.altered: alter({})}
        return data


class Verifier:
    """Compares the objects of one kind, as the cutover does."""

    def __init__(self, vault: Store, cluster: Store, pool: ThreadPoolExecutor) -> None:
        self._vault: Any = AlteringStore(vault)
        self._cluster: Any = AlteringStore(cluster)
        self._pool = pool

    def compare(self, objects: Objects, records: Records | None, altered: str) -> set[Finding]:
        self._cluster.altered = READ_AS.get(altered, altered)
        recorder = Recorder(self._pool, lambda _: None, ReportedObjects())
        compare_objects(Comparison(self._vault, self._cluster, recorder, {}), objects)
        if records is not None:
            SnapshotComparison(self._cluster, recorder, 1).compare_objects(objects, records)
        return {item for item in recorder.result.differences if item.reason.startswith("differs in")}


class TestVerification:
    def test_imported_objects_read_as_in_vault(self, imported: Any) -> None:
        labels = {"mount", *(objects.label for objects in CATALOG)}
        found = [item for item in imported.live_verification.differences if item.kind in labels]
        # The old CA has no ID in Vault, and Vault cannot read OpenBao's key.
        known = ("ca-legacy/config/", "ca-legacy/issuers/", "ca-legacy/keys/", "crypto/keys/bao-hmac")
        assert [item for item in found if not item.name.startswith(known)] == []

    def test_each_altered_parameter_is_a_difference(self, vault: RaftVault, imported: Any) -> None:
        undetected = {objects.route: set(objects.parameters) - CREDENTIALS for objects in CATALOG}
        seal = ShamirSeal(parse_keys("\n".join(vault.keys), "the keys"), 2)
        with (
            JsonApi(vault.url, {"X-Vault-Token": vault.token}) as api,
            imported.running.client() as client,
            imported.snapshot.open("rb") as file,
            open_snapshot(file, lambda _: seal) as barrier,
            ThreadPoolExecutor(1) as pool,
        ):
            verifier = Verifier(VaultStore(api), ClusterStore(client), pool)
            mounted = [
                (objects, mount.records)
                for mount in read_namespaces(Records.open(barrier).peek)[0].mounts
                for objects in find_objects("", mount.api_path, mount.type)
            ]
            for objects, records in (*((objects, None) for objects in BUILT_IN), *mounted):
                if names := undetected[objects.route]:
                    before = verifier.compare(objects, records, "")
                    names -= {name for name in names if verifier.compare(objects, records, name) - before}
        assert {route: " ".join(sorted(names)) for route, names in undetected.items() if names} == NOT_COMPARED

    def test_each_declared_object_is_in_the_catalog(self) -> None:
        missing = PARAMETERS.keys() - {objects.route for objects in CATALOG}
        assert [route for route in missing if not any(fnmatchcase(route, glob) for glob in NOT_IN_CATALOG)] == []
