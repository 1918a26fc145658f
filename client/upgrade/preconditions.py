"""The checks that every upgrade needs: whether the cluster and this node keep serving."""

from collections.abc import Mapping

from holdfast.client.feature_levels import FLOOR_LEVEL, NEWEST_LEVEL
from holdfast.client.upgrade.check import Check, Findings, Outage, Required
from holdfast.client.upgrade.survey import Survey
from holdfast.common.migration.stricter.trust import IdentityUse, find_identity_users, find_plugin_users


def find_outdated(survey: Survey) -> Findings:
    """Find the members and secondaries that cannot run beside this release, and a level below the floor."""
    status = survey.feature_level
    for kind, field in (("node", "members"), ("secondary", "secondaries")):
        for support in status[field]:
            if 0 < support["supported_level"] < FLOOR_LEVEL:  # 0 means unreachable
                yield Outage(f"{kind} {support['name']} runs 0.8.0 or earlier")
    if status["level"] < FLOOR_LEVEL:
        yield Outage(f"the cluster is at feature level {status['level']}, and needs level {FLOOR_LEVEL}")


def find_unfit_voters(survey: Survey) -> Findings:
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


def find_configuration_errors(survey: Survey) -> Findings:
    """Find what would keep the node from starting."""
    yield from map(Outage, survey.node["errors"])
    address = survey.node.get("cluster_address")
    if address and all(peer.cluster_address != address for peer in survey.client.raft.list_peers().peers):
        survey.gaps.append(f"this node's peers: the cluster at -address has no member at {address}")


def find_missing_extras(survey: Survey) -> Findings:
    """Find the settings and the objects that need an extra which the node's new installation lacks."""
    yield from (Outage(f"{survey.config}: {line}") for line in survey.valid_node()["missing_libraries"])
    review = survey.review_libraries()
    survey.gaps += review["unknown"]
    yield from map(Outage, review["missing"])


def find_rejected_audit_devices(survey: Survey) -> Findings:
    """Find the devices that the node would reject. Without any other device, it would reject every request."""
    devices = survey.read("sys/audit")
    if survey.config is None:
        paths = [path for path, device in devices.items() if _uses_local_file(device["options"])]
        survey.gaps += [f"sys/audit/{path} uses a file: run the command on each node, with -config" for path in paths]
        return
    node = survey.valid_node()
    for path, problem in node["audit"].items():
        if problem:
            text = f"sys/audit/{path} on {node['node_id']}: {problem}"
            yield Outage(text) if all(node["audit"].values()) else text


def _uses_local_file(options: Mapping[str, str]) -> bool:
    names = ("file_path", "path", "authorization_file", "address")
    return any(options.get(name, "").startswith(("/", "unix:")) for name in names)


def find_new_diagnoses(survey: Survey) -> Findings:
    """Find what this release's `diagnose` would report, and the running release does not."""
    if findings := survey.review_objects()["findings"]:
        known = {(one["path"], one["problem"]) for one in survey.read("sys/diagnostics").get("findings", ())}
        yield from (f"{path}: {problem}" for path, problem in findings if (path, problem) not in known)


def find_lost_identities(survey: Survey) -> Findings:
    """Find the mounts that stop working at level 9, because node.yaml does not list their namespace."""
    if survey.feature_level["level"] >= NEWEST_LEVEL:
        return
    users = [(mount, mount.path) for mount, use in find_identity_users(survey) if use is IdentityUse.YES]
    users += find_plugin_users(survey)
    listed = survey.valid_node()["cloud_identity_namespaces"] if users and survey.config is not None else ()
    allowed = {f"{path.strip('/')}/" for path in listed}
    yield from (Outage(path) for mount, path in users if mount.namespace not in allowed)


PRECONDITIONS = (
    Check(
        "feature level",
        find_outdated,
        "For a rolling upgrade, run 0.9.0 on every node and secondary, and then"
        f" `holdfast operator feature-level raise -level={FLOOR_LEVEL}` at the primary."
        " Or stop all nodes to upgrade: see docs/operations/upgrade.md#from-080-or-earlier.",
        required=Required.ALWAYS,
    ),
    Check("members", find_unfit_voters, "A rolling upgrade needs three unsealed voters.", required=Required.ALWAYS),
    Check(
        "configuration",
        find_configuration_errors,
        "The new release would not start: correct the configuration.",
        required=Required.WITH_CONFIG,
    ),
    Check(
        "extras",
        find_missing_extras,
        "Install the new release from the `full` lock, or add these extras.",
        required=Required.WITH_CONFIG,
    ),
    Check(
        "audit destinations",
        find_rejected_audit_devices,
        "Replace these devices first.",
        required=Required.WITH_CONFIG,
    ),
    Check(
        "lost cloud identity",
        find_lost_identities,
        "At level 9 these mounts lose the node's cloud identity, or their binary plugin. Give a built-in engine its"
        " own credentials, or add the namespace to cloud_identity_namespaces as you upgrade each node. 0.9.0 rejects"
        " that key, so pass a copy of the file with it to -config.",
    ),
    Check("stored objects", find_new_diagnoses, "The new release's diagnose reports these: correct them first."),
)
