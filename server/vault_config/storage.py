"""Translates the `storage` block: the node's id and data folder, Raft's settings, and how the node finds its peers."""

import hashlib
import re
from pathlib import Path
from typing import Any, NamedTuple

from cryptography.x509.oid import NameOID

from holdfast.common.certificates.x509_loading import has_signed, load_pem_certificates
from holdfast.common.file_kinds import exists
from holdfast.common.insecure import is_loopback
from holdfast.proto.errors import HoldfastError
from holdfast.server.config import ELECTION_TIMEOUT_S_MAX, NODE_ID_PATTERN, NODE_ID_RULE, Address, format_address
from holdfast.server.process import identity
from holdfast.server.vault_config.listeners import Network, read_url
from holdfast.server.vault_config.reader import Block

DEFAULT_DATA_DIR = "/var/lib/holdfast"
_CLUSTER_PORT = 8201
_SECRET_VARIABLE = "HOLDFAST_CLUSTER_SECRET_FILE"  # noqa: S105
_MIGRATE = "import a snapshot of Vault with `holdfast migrate vault-snapshot`"


class _Peer(NamedTuple):
    """The node that a `retry_join` block names. node_id: a guess from the host name; "" for an IP address."""

    node_id: str
    api: Address
    cluster: Address
    ca_file: str


class Storage(NamedTuple):
    """The translated `storage` block. Its fields are the node.yaml settings and sections of the same names.

    ca_file: the CA file that Vault's configuration names, or an empty string.
    """

    node_id: str
    data_dir: str
    raft: dict[str, int]
    cluster: dict[str, Any]
    ca_file: str


def read_storage(top: Block, network: Network, data_dir: str) -> Storage:
    """Translate the storage block. data_dir: replaces the block's path, if set."""
    raft = _raft_block(top)
    data_dir = _read_data_dir(raft, data_dir)
    node_id = _read_node_id(raft, data_dir, network)
    cluster, ca_file = _read_cluster(raft, node_id, network)
    storage = Storage(node_id, data_dir, _read_tuning(raft), cluster, ca_file)
    raft.finish()
    return storage


def _raft_block(top: Block) -> Block:
    """Return the Raft storage block. If there is none, report that and return an empty block."""
    blocks = [block for key in ("storage", "backend") for block in top.blocks(key, labelled=True, name="storage")]
    for block in (block for key in ("ha_storage", "ha_backend") for block in top.blocks(key, labelled=True)):
        block.substitute("", "Holdfast elects its leader itself", "the block was dropped")
    for block in blocks[1:]:
        block.reject("", "only one storage block is allowed")
    if not blocks:
        top.reject("storage", 'missing; add a storage "raft" block with a path')
    elif blocks[0].label == "raft":
        return blocks[0]
    else:
        blocks[0].substitute(
            "",
            "Holdfast stores its data itself, with Raft",
            f"the node starts as a new one-node cluster, so {_MIGRATE}. For several nodes, replace"
            " cluster.initial_members with cluster.retry_join, and give all nodes the same cluster.secret_file",
        )
    return Block(top.reader, "storage", "", (top.reader.path, 0), [])


def _read_data_dir(raft: Block, chosen: str) -> str:
    path = raft.text("path", override="VAULT_RAFT_PATH")
    if chosen:
        return chosen
    folder = raft.reader.folder / path
    if not raft.label:
        raft.explain("path", f"the data folder is {DEFAULT_DATA_DIR}; choose another with --data-dir")
    elif not path:
        raft.reject("path", "missing; name the data folder")
    elif _contains_vault_data(folder):
        problem = "the folder contains Vault's data, which Holdfast cannot read, so the node needs another folder"
        raft.substitute("path", problem, f"it uses {DEFAULT_DATA_DIR}, so {_MIGRATE}")
    else:
        if folder.resolve() != Path(path).resolve():
            raft.warn("path", f"a relative path begins at the configuration's folder, so the data is in {folder}")
        return str(folder)
    return DEFAULT_DATA_DIR


def _contains_vault_data(folder: Path) -> bool:
    try:
        return exists(folder / "vault.db") and not exists(folder / identity.FILE)
    except OSError:  # the check before startup reports an inaccessible folder
        return False


def _read_node_id(raft: Block, data_dir: str, network: Network) -> str:
    """Return the configured id, else the id that the data folder has, else an id derived from the cluster address."""
    if configured := raft.text("node_id", override="VAULT_RAFT_NODE_ID"):
        node_id = _valid_node_id(configured)
        if node_id != configured:
            raft.warn("node_id", f"an id has {NODE_ID_RULE}, so this node is called {node_id}")
        return node_id
    try:
        if (stored := identity.read(Path(data_dir))) is not None:
            return stored.node_id
    except HoldfastError, OSError:  # the node reports this when it opens the folder
        pass
    host, port = network.cluster
    name = f"node-{host}" if re.fullmatch(r"[0-9.]+|.*:.*", host) else host
    node_id = _valid_node_id(name if port == _CLUSTER_PORT else f"{name}-{port}")
    raft.explain("node_id", f"not set, so this node is called {node_id}, after its cluster address")
    return node_id


def _valid_node_id(name: str) -> str:
    node_id = re.sub(r"[^a-z0-9-]+", "-", name.lower()).strip("-")
    if NODE_ID_PATTERN.fullmatch(node_id):
        return node_id
    return f"{node_id[:54]}-{hashlib.sha256(name.encode(errors='replace')).hexdigest()[:8]}".lstrip("-")


def _read_tuning(raft: Block) -> dict[str, int]:
    """Return the section `raft`. Vault's election timeout is one second times the multiplier; 0 means the default."""
    section = {}
    if tail := raft.integer("trailing_logs"):
        section["log_tail"] = tail
        raft.explain("trailing_logs", "is now raft.log_tail")
    multiplier = raft.text("performance_multiplier") or "0"
    if multiplier not in map(str, range(int(ELECTION_TIMEOUT_S_MAX) + 1)):
        raft.reject("performance_multiplier", f"write an integer from 0 to {ELECTION_TIMEOUT_S_MAX:g}")
    elif int(multiplier):
        section["election_timeout"] = int(multiplier)
        raft.explain("performance_multiplier", "is now raft.election_timeout, in seconds")
    return section


def _read_cluster(raft: Block, node_id: str, network: Network) -> tuple[dict[str, Any], str]:
    """Return the section `cluster`, and the CA file that the listener or a `retry_join` block names."""
    joins = raft.blocks("retry_join")
    peers = [peer for join in joins if (peer := _read_peer(join, network)) is not None]
    own = _Peer(node_id, network.api, network.cluster, "")
    others = [peer for peer in peers if peer.api != own.api and peer.cluster != own.cluster]
    ca_file = network.main.client_ca_file or next((peer.ca_file for peer in peers if peer.ca_file), "")
    cluster: dict[str, Any] = {
        "bind": format_address(network.cluster_bind),
        "advertise": format_address(network.cluster),
    }
    cert_file, has_secret = network.main.settings.get("tls_cert_file"), raft.reader.environment.get(_SECRET_VARIABLE)
    if cert_file and ca_file and not has_secret and _is_peer_certificate(cert_file, ca_file, node_id):
        cluster["tls"] = {"cert_file": cert_file, "key_file": network.main.settings["tls_key_file"], "ca_file": ca_file}
        network.main.block.explain("tls_cert_file", "is issued to node_id, so it also authenticates the node to peers")
    elif joins and not has_secret:
        raft.warn(
            "retry_join",
            f"nodes authenticate each other with a shared secret: set {_SECRET_VARIABLE} on every node to a file with"
            " the same output of `openssl rand -base64 32`, or no other node can join",
        )
    else:
        raft.explain("", "nodes use mutual TLS with each other, with certificates derived from a cluster secret")
    if not joins:
        cluster["initial_members"] = [_member(own)]
        return cluster, ca_file
    cluster["retry_join"] = list(dict.fromkeys(format_address(peer.cluster) for peer in peers or [own]))
    raft.explain("retry_join", "is now cluster.retry_join, which lists the peers' cluster addresses")
    if is_loopback(own.cluster.host) and not all(is_loopback(peer.cluster.host) for peer in others):
        raft.warn("retry_join", "other machines cannot connect to this node's loopback address; set cluster_addr")
    if "tls" in cluster:
        names = [peer.node_id for peer in others]
        cluster["join_ids"] = list(dict.fromkeys(filter(None, [*names, re.sub(r"[0-9]+$", "[0-9]*", node_id)])))
        if others and len(others) < len(peers) and all(names) and len({node_id, *names}) == len(names) + 1:
            cluster["initial_members"] = [_member(peer) for peer in sorted([own, *others])]
    return cluster, ca_file


def _read_peer(join: Block, network: Network) -> _Peer | None:
    api = read_url(join, "leader_api_addr")
    server_name, ca_file = join.text("leader_tls_servername"), join.file("leader_ca_cert_file")
    if join.text("auto_join"):
        problem = "nodes are not discovered through cloud APIs, so name them in leader_api_addr"
        join.substitute("auto_join", problem, "add their cluster addresses to cluster.retry_join")
    elif not join.value("leader_api_addr"):
        join.reject("leader_api_addr", "missing; name another node")
    for key in ("leader_client_cert_file", "leader_client_key_file"):
        if join.value(key):
            join.explain(key, "dropped: nodes authenticate each other on the cluster port")
    join.finish()
    if api is None:
        return None
    same_ports = api.port in (network.api.port, network.bind.port, 80, 443) and api.host != network.cluster.host
    port = network.cluster.port if same_ports or api == network.api else api.port + 1
    name = server_name or api.host.partition(".")[0]
    is_id = NODE_ID_PATTERN.fullmatch(name) and not name.isdigit()
    return _Peer(name if is_id else "", api, Address(api.host, port), ca_file)


def _member(peer: _Peer) -> dict[str, str]:
    addresses = {"cluster_address": format_address(peer.cluster), "api_address": format_address(peer.api)}
    return {"node_id": peer.node_id, **addresses}


def _is_peer_certificate(cert_file: str, ca_file: str, node_id: str) -> bool:
    """Return whether a listener's certificate is issued to this node by the named CA, so that peers can verify it."""
    try:
        chain = load_pem_certificates(Path(cert_file).read_bytes())
        authorities = load_pem_certificates(Path(ca_file).read_bytes())
    except OSError, ValueError:  # the check before startup reports an unusable file
        return False
    names = [name.value for name in chain[0].subject.get_attributes_for_oid(NameOID.COMMON_NAME)]
    return names == [node_id] and (len(chain) > 1 or any(has_signed(ca, chain[0]) for ca in authorities))
