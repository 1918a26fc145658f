"""Runs the cutover's import and verification on a throwaway node that is set up like the new cluster."""

from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass

from holdfast.client.migration import rules
from holdfast.client.migration.json_api import JsonApi
from holdfast.client.migration.preflight.attempts import PATH
from holdfast.client.migration.rehearsal.node import ThrowawayNode, throwaway_node
from holdfast.client.migration.snapshot import importer
from holdfast.client.migration.snapshot.barrier import Barrier
from holdfast.client.migration.snapshot.report import Report
from holdfast.client.migration.snapshot.translators.catalog import FILE_KIND
from holdfast.client.migration.verification.checks import verify_serving
from holdfast.client.migration.verification.comparison import ONLY_IN_HOLDFAST, Result
from holdfast.client.migration.verification.namespaces import CLUSTER_KINDS, NAMESPACE_KINDS, SYSTEM_TTLS
from holdfast.client.migration.verification.objects import Objects, find_objects
from holdfast.client.migration.verification.stores import ClusterStore
from holdfast.client.sync import Client
from holdfast.common.migration.findings import Finding, Severity

_CONCURRENCY = 4
_WITHOUT_MOUNT = (
    *(Objects(kind, "") for kind in (*CLUSTER_KINDS, *NAMESPACE_KINDS)),
    *find_objects("", "auth/token/", "token"),
)
"""What a cluster can have although it counts as empty."""


@dataclass(frozen=True)
class Trial:
    """What `vault-snapshot -verify` would report."""

    findings: list[Finding]
    verification: Result


@contextmanager
def stand_in(holdfastd: str, cluster: Client) -> Iterator[ThrowawayNode]:
    """Run a throwaway node with the cluster's settings that affect an import. Raises LocalError."""
    store = ClusterStore(cluster)
    ttls = store.read(SYSTEM_TTLS) or {}
    settings = {name: f"{ttls[name]}s" for name in rules.TTLS}
    if (store.read(PATH) or {}).get("forbids_insecure_settings"):
        settings["insecure_settings"] = "forbid"
    with throwaway_node(holdfastd, None, settings=settings) as node:
        yield node


def try_cutover(
    barrier: Barrier,
    plan: Report,
    *,
    cluster: Client,
    node: Client,
    vault: JsonApi,
    consul: JsonApi | None,
    progress: importer.Progress,
) -> Trial:
    """Import a snapshot into the stand-in `node`, and compare that with Vault. The cluster and Vault are only read."""
    importer.begin_import(node, barrier)
    _copy_setup(cluster, node)
    report = importer.run_import(node, barrier, plan, _CONCURRENCY, progress)
    result = verify_serving(
        barrier, node, vault, consul=consul, progress=lambda done: progress(f"Compared {done:,} objects")
    )
    result.differences += _find_leftovers(ClusterStore(cluster), ClusterStore(node))
    # The stand-in has no plugin files. The cluster's nodes check theirs.
    return Trial([finding for finding in report.findings if finding.kind != FILE_KIND], result)


def _copy_setup(cluster: Client, node: Client) -> None:
    """Give the stand-in the cluster's plugins, audit device names and global configurations."""
    source = ClusterStore(cluster)
    for plugin, sha256 in importer.read_catalog(cluster).items():
        entry = {"command": plugin.name, "sha256": sha256, "version": plugin.version}
        node.logical.write(f"sys/import/plugin/{plugin.kind}/{plugin.name}", entry)
    for path in source.read("sys/audit") or ():
        device = {"type": "file", "options": {"file_path": "stdout"}}  # the stand-in discards all entries
        node.logical.write(f"sys/import/audit/device/{path.removesuffix('/')}", device)
    for objects in (objects for objects in _WITHOUT_MOUNT if not objects.kind.is_collection):
        config = source.read(objects.prefix)
        if config and config != ClusterStore(node).read(objects.prefix):
            node.logical.write(objects.prefix, {name: config[name] for name in objects.parameters if name in config})


def _find_leftovers(cluster: ClusterStore, node: ClusterStore) -> Iterator[Finding]:
    """Yield the objects and root tokens of the cluster that the cutover would find only there."""
    for objects in (objects for objects in _WITHOUT_MOUNT if objects.kind.is_collection):
        for name in sorted({*cluster.list_keys(objects.prefix)} - {*node.list_keys(objects.prefix)}):
            yield Finding(Severity.DIFFERENT, objects.label, objects.prefix + name, ONLY_IN_HOLDFAST)
    own = (cluster.read("auth/token/lookup-self") or {})["accessor"]
    for accessor in cluster.list_keys("auth/token/accessors/"):
        if accessor != own and cluster.look_up("auth/token/lookup-accessor", accessor=accessor):
            yield Finding(Severity.DIFFERENT, "token", accessor, ONLY_IN_HOLDFAST)
