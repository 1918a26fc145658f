"""The checks of `changes.py`. Each yields the objects that one change affects, and never a secret."""

import re
from collections import defaultdict
from collections.abc import Callable, Iterator, Mapping
from typing import Any, NamedTuple

from holdfast.client.cluster_status import read_cluster_status
from holdfast.client.local_errors import LocalError
from holdfast.client.upgrade.survey import Survey, is_kv_v1
from holdfast.proto.errors import HoldfastError


class Outage(NamedTuple):
    """A finding because of which a node or a mount would stop serving."""

    text: str


Findings = Iterator[str | Outage]
Check = Callable[[Survey], Findings]

REJECTED_POSTGRESQL_OPTION = re.compile(r"(?:^|[?&\s])(sslkeylogfile|servicefile|oauth_\w+)\s*=")
DEFAULT_TTL_S = 768 * 3600
_ROLE_FOLDERS = {
    **dict.fromkeys(("auth/approle", "auth/aws", "auth/azure", "auth/gcp"), ("role/",)),
    **dict.fromkeys(("auth/jwt", "auth/oidc", "auth/kubernetes"), ("role/",)),
    **dict.fromkeys(("auth/userpass", "auth/radius"), ("users/",)),
    "auth/cert": ("certs/",),
    "auth/kerberos": ("groups/",),
    "auth/ldap": ("groups/", "users/"),
    "auth/token": ("roles/",),
}


def members(survey: Survey) -> Findings:
    """Find the voters that cannot take over while another node is upgraded."""
    voters = [peer for peer in survey.client.raft.list_peers().peers if peer.voter]
    followers = [peer for peer in voters if not peer.leader]
    reachable = [peer for peer in followers if peer.connected]
    is_tolerant = len(reachable) > len(voters) // 2 and any(peer.eligible for peer in reachable)
    for peer in followers:
        if not (peer.connected and peer.eligible):
            text = f"{peer.node_id} is {'sealed or has a wrong clock' if peer.connected else 'unreachable'}"
            yield text if is_tolerant else Outage(f"{text}, so stopping another node can end the service")
    if len(voters) < 3:
        yield "with fewer than three voters, the cluster is unavailable while one restarts"


def configuration(survey: Survey) -> Findings:
    """Find what would keep the node from starting."""
    yield from map(Outage, survey.node["errors"])
    address = survey.node.get("cluster_address")
    if address and all(peer.cluster_address != address for peer in survey.client.raft.list_peers().peers):
        survey.gaps.append(f"this node's peers: the cluster at -address has no member at {address}")


def extras(survey: Survey) -> Findings:
    """Find the settings and the objects that need an extra which the node's new installation lacks."""
    yield from (Outage(f"{survey.config}: {line}") for line in _valid_node(survey)["missing_libraries"])
    review = survey.review_libraries()
    survey.gaps += review["unknown"]
    yield from map(Outage, review["missing"])


def stored_objects(survey: Survey) -> Findings:
    """Find what this release's `diagnose` would report, and the running release does not."""
    if findings := survey.review_objects()["findings"]:
        known = {(one["path"], one["problem"]) for one in survey.read("sys/diagnostics").get("findings", ())}
        yield from (f"{path}: {problem}" for path, problem in findings if (path, problem) not in known)


def _valid_node(survey: Survey) -> dict[str, Any]:
    if survey.node["errors"]:
        raise LocalError(f"{survey.config}: the configuration is invalid")
    return survey.node


def settings(name: str) -> Check:
    """Return a check that names the settings in one list of the node's review."""
    return lambda survey: (f"{survey.config}: {setting}" for setting in _valid_node(survey)[name])


def policies(name: str) -> Check:
    """Return a check that names the rules in one list of the policies' review."""
    return lambda survey: iter(survey.review_policies()[name])


def mounts(*types: str) -> Check:
    """Return a check that names every mount of these types."""
    return lambda survey: (mount.path for mount in survey.mounts(*types))


def audit_destinations(survey: Survey) -> Findings:
    """Find the devices that the node would reject. Without any other device, it would reject every request."""
    devices = survey.read("sys/audit")
    if survey.config is None:
        paths = [path for path, device in devices.items() if _uses_local_file(device["options"])]
        survey.gaps += [f"sys/audit/{path} uses a file: run the command on each node, with -config" for path in paths]
        return
    node = _valid_node(survey)
    for path, problem in node["audit"].items():
        if problem:
            text = f"sys/audit/{path} on {node['node_id']}: {problem}"
            yield Outage(text) if all(node["audit"].values()) else text


def _uses_local_file(options: Mapping[str, str]) -> bool:
    names = ("file_path", "path", "authorization_file", "address")
    return any(options.get(name, "").startswith(("/", "unix:")) for name in names)


def audit_devices(survey: Survey) -> Findings:
    """Name every audit device."""
    return (f"sys/audit/{path}" for path in survey.read("sys/audit"))


def default_ttls(survey: Survey) -> Findings:
    """Find the maximum TTLs that no longer lengthen the default."""
    if survey.read("sys/config/vault-mode").get("enabled"):
        for mount in survey.mounts():
            config = mount.entry.get("config") or {}
            if config.get("max_lease_ttl", 0) > DEFAULT_TTL_S and not config.get("default_lease_ttl"):
                yield mount.path
    yield from settings("default_ttl")(survey)


def _connection_urls(survey: Survey) -> Iterator[tuple[str, str, str]]:
    for mount in survey.mounts("database"):
        for path, data in survey.objects(f"{mount.path}config/"):
            if url := data.get("connection_details", {}).get("connection_url"):
                yield mount.path, path, url


def shared_connections(survey: Survey) -> Findings:
    """Find the database connections whose URL another mount has too."""
    by_url: dict[str, dict[str, str]] = defaultdict(dict)
    for mount, path, url in _connection_urls(survey):
        by_url[url][path] = mount
    return (", ".join(paths) for paths in by_url.values() if len(set(paths.values())) > 1)


def postgresql_options(survey: Survey) -> Findings:
    """Find the connections with a rejected option."""
    for _, path, url in _connection_urls(survey):
        if options := REJECTED_POSTGRESQL_OPTION.findall(url):
            yield f"{path}: {', '.join(options)}"


def redis_connections(survey: Survey) -> Findings:
    """Find the connections to Redis and Valkey."""
    for mount in survey.mounts("database"):
        for path, data in survey.objects(f"{mount.path}config/"):
            if data.get("plugin_name", "").startswith(("redis", "valkey")):
                yield path


def roles(survey: Survey, *types: str) -> Iterator[tuple[str, dict[str, Any]]]:
    """Yield the path and the data of every role of these auth methods."""
    for mount in survey.mounts(*types):
        for folder in _ROLE_FOLDERS[mount.type]:
            yield from survey.objects(mount.path + folder)


def unconstrained_roles(survey: Survey) -> Findings:
    """Find the roles that may have lost their only constraint, which is not stored."""
    for path, role in roles(survey, "auth/cert"):
        if role and not any(value for name, value in role.items() if name.startswith(("allowed_", "required_"))):
            yield f"{path}: no constraint"
    for path, role in roles(survey, "auth/jwt", "auth/oidc"):
        if role and not role.get("bound_audiences"):
            yield f"{path}: no bound_audiences"


def joined_policy_names(survey: Survey) -> Findings:
    """Find the roles with a policy name that contains a comma."""
    for path, role in roles(survey, *_ROLE_FOLDERS):
        for name, value in role.items():
            if "policies" in name and isinstance(value, list) and any("," in policy for policy in value):
                yield f"{path}: {name}"


def role_quotas(survey: Survey) -> Findings:
    """Find the rate limits of one role."""
    return (path for path, quota in survey.objects("sys/quotas/rate-limit/") if quota.get("role"))


def cloud_logins(survey: Survey) -> Findings:
    """Find the cloud auth methods that lack an endpoint."""
    for kind, path, endpoints in (
        ("auth/aws", "config/client", ("sts_endpoint", "iam_endpoint", "endpoint")),
        ("auth/azure", "config", ("jwks_url", "resource_manager_url", "token_url")),
        ("auth/gcp", "config", ("custom_endpoint",)),
    ):
        for mount in survey.mounts(kind):
            config = survey.read(mount.path + path)
            if missing := [name for name in endpoints if not config.get(name)]:
                yield f"{mount.path}{path}: no {', '.join(missing)}"


def outbound_logins(survey: Survey) -> Findings:
    """Find the logins that contact another server."""
    for mount in survey.mounts("auth/jwt", "auth/oidc", "auth/kubernetes"):
        config = survey.read(f"{mount.path}config")
        if any(config.get(name) for name in ("jwks_url", "oidc_discovery_url", "kubernetes_host")):
            yield f"{mount.path}config"
    yield from (path for path, role in roles(survey, "auth/cert") if role.get("ocsp_enabled"))


def oidc_issuers(survey: Survey) -> Findings:
    """Find the issuers that are set."""
    paths = (f"{namespace}identity/oidc/config" for namespace in survey.namespaces())
    return (path for path in paths if survey.read(path).get("issuer"))


def purge_protection(survey: Survey) -> Findings:
    """Find the protected KV mounts. In version 1, `config` would be a secret."""
    versioned = (mount.path for mount in survey.mounts("kv") if not is_kv_v1(mount))
    return (path for path in versioned if survey.read(f"{path}config").get("purge_protection"))


def replication(survey: Survey) -> Findings:
    """Name the kinds of replication that are enabled."""
    for kind, status in survey.read("sys/replication/status").items():
        if status["mode"] != "disabled":
            yield f"sys/replication/{kind}: {status['mode']}"


def performance_replication(survey: Survey) -> Findings:
    """Find replication whose clusters each have their own leases."""
    status = survey.read("sys/replication/status").get("performance", {})
    # A primary that has only DR secondaries reports this mode too.
    if status.get("mode") == "secondary" or status.get("known_secondaries") or status.get("invited"):
        yield f"sys/replication/performance: {status['mode']}"


def fencing(survey: Survey) -> Findings:
    """Find the replication whose promotions wait."""
    for kind, status in survey.read("sys/replication/status").items():
        if seconds := status.get("stop_writes_after_seconds"):
            yield f"sys/replication/{kind}: stop-writes-after is {seconds:g} s"


def vault_import(survey: Survey) -> Findings:
    """Find an import of a Vault snapshot."""
    if state := read_cluster_status(survey.client).import_state:
        yield f"sys/import: {state}"


def irrevocable_leases(survey: Survey) -> Findings:
    """Count the leases whose revocation was given up."""
    for namespace in survey.namespaces():
        path = f"{namespace}sys/leases/count"
        try:
            data = survey.client.logical.read(path, {"type": "irrevocable"}).data or {}
        except HoldfastError as error:
            survey.gaps.append(f"{path}: {error.message}")
            continue
        if data["lease_count"]:
            yield f"{namespace}sys/leases?type=irrevocable: {data['lease_count']}"


def rotators(survey: Survey) -> Findings:
    """Name the rotators of every KV mount."""
    for mount in survey.mounts("kv"):
        if not is_kv_v1(mount):
            folder = f"{mount.path}rotators/"
            yield from (folder + name for name in survey.read(folder).get("keys", ()))
