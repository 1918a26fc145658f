"""The rows of the node's own connections: audit devices, seals, snapshots and other nodes."""

import asyncio
import contextlib
import os
import secrets
import ssl
import subprocess
import sys
from functools import partial

from support.fakes.cloud_kms import cloud_kms
from support.network_matrix.cells import Call, Cell, Row
from support.network_matrix.nodes import START_S, VAULT, CallFailed, Node, retry
from support.network_matrix.web import AZURE_LOGIN, LOG_PORT


async def _audit(kind: str, protocol: str, cell: Cell) -> Call:
    node = await cell.node(f"{kind} {protocol}")
    if kind == "http":
        options = {"uri": await cell.url()}
    else:
        address = await (cell.host.expose_udp(LOG_PORT) if protocol == "udp" else cell.host.expose(LOG_PORT, cell.tls))
        options = {"address": address, "socket_type": protocol}
        if kind == "syslog":
            options = {"address": f"{'tls' if cell.uses_tls else protocol}://{address}"}
    if cell.uses_tls:
        options["ca_file"] = cell.ca.file
    if "spare/" not in await node.ask("read", "sys/audit"):  # so that a broken device can be disabled
        await node.write("sys/audit/spare", type="file", options={"file_path": "stdout"})
    await node.ask("delete", "sys/audit/remote")
    await node.write("sys/audit/remote", type=kind, options=options)

    async def call() -> None:
        name = secrets.token_hex(8)
        await node.write(f"cubbyhole/{name}", a="b")
        await cell.wait_for_text(name, 5)

    return call


async def _seal(kind: str, cell: Cell) -> Call:
    cell.uses_tls = True
    if cell.product == VAULT:
        return partial(_initialize_vault, kind, cell, await cell.url(has_ca_setting=kind == "transit"))
    kms = await cell.world.server("cloud-kms", cloud_kms)
    if kind == "gcpckms":
        kms.keys.setdefault("projects/k/locations/k/keyRings/k/cryptoKeys/k", os.urandom(32))
        inner = ssl.create_default_context(cafile=kms.ca_file)
        inner.set_alpn_protocols(["h2"])
        outer = cell.world.network.system_ca.context("h2")
        url = f"https://{await cell.host.expose(int(kms.address.rpartition(':')[2]), outer, inner_tls=inner)}"
    else:
        url = await cell.url(has_ca_setting=kind != "awskms")
    azure = {"tenant_id": "adfs", "client_id": "a", "client_secret": "s", "authority": AZURE_LOGIN}
    parameters, credentials = {
        "transit": ({"address": url, "key": "k"}, {"token": "t", "ca_file": cell.ca.file}),
        "awskms": ({"endpoint": url, "key_id": "k", "region": "eu-west-1"}, {}),
        "azurekeyvault": ({"vault": url, "key": "seal"}, azure | {"ca_file": cell.ca.file}),
        "gcpckms": (
            dict.fromkeys(("project", "region", "key_ring", "crypto_key"), "k") | {"endpoint": url},
            {"credentials_file": str(kms.credentials_file)},
        ),
    }[kind]
    providers = {kind: {"type": kind, **credentials}}
    node = await cell.node(kind, seal={"provider_check_interval": "1h", "providers": providers})
    with contextlib.suppress(CallFailed):  # a failed cell may have left it
        await node.ask("delete", f"sys/seal-provider/{kind}")

    async def call() -> None:
        await node.write(f"sys/seal-provider/{kind}", type=kind, priority=1, parameters=parameters)
        await node.ask("delete", f"sys/seal-provider/{kind}")

    return call


async def _initialize_vault(kind: str, cell: Cell, url: str) -> None:
    transit = {"address": url, "key_name": "k", "mount_path": "transit", "token": "t", "tls_ca_cert": cell.ca.file}
    aws = {"endpoint": url, "kms_key_id": "k", "region": "eu-west-1"}
    node = cell.new_node()
    try:
        await node.start(seal={kind: transit | {"disable_renewal": "true"} if kind == "transit" else aws})
        await node.write("sys/init", recovery_shares=1, recovery_threshold=1)
    finally:
        node.process.kill()


async def _snapshots(cell: Cell) -> Call:
    s3 = {"endpoint": await cell.url(), "region": "eu-west-1", "path_style": True, "ca_file": cell.ca.file}
    node = await cell.node(cell.host.name, snapshots={"target": "s3://backups", "s3": s3})
    return lambda: node.ask("read", "sys/storage/raft/snapshot-auto/status/default")


async def _start_cluster(cell: Cell, size: int) -> Node:
    nodes = [cell.new_node(cell.host.name) for _ in range(size)]
    for node in nodes:
        await cell.host.expose(node.port)
        await cell.host.expose(node.port + 1)
    await asyncio.gather(*(node.start(*nodes) for node in nodes))
    await nodes[0].initialize(*nodes[1:])
    return nodes[0]


async def _peers(cell: Cell) -> Call:
    """With two voters, each write needs the connection."""
    node = await _start_cluster(cell, 2)

    async def check_voters() -> None:
        servers = (await node.ask("read", "sys/storage/raft/configuration"))["config"]["servers"]
        if sum(server["voter"] for server in servers) < 2:
            raise CallFailed("the second node does not vote")

    cell.dialer = node
    await retry(check_voters, START_S)
    return node.write_policy


async def _replication(cell: Cell) -> Call:
    primary, secondary = await asyncio.gather(_start_cluster(cell, 1), cell.node("secondary"))
    await primary.write("sys/auth/userpass", type="userpass")
    await primary.write("sys/replication/performance/primary/enable")
    issued = await primary.write("sys/replication/performance/primary/secondary-token", id="west")
    token = (issued.get("wrap_info") or issued)["token"]
    await secondary.write("sys/replication/performance/secondary/enable", token=token)

    async def call() -> None:
        name = secrets.token_hex(8)
        await primary.write(f"auth/userpass/users/{name}", password=name)
        await retry(lambda: secondary.auth(f"auth/userpass/login/{name}", {"password": name}), 4, 2)

    return call


async def _retry_join(cell: Cell) -> Call:
    """The cluster admits nobody, so the node keeps asking. Vault joins through its HTTP API instead."""
    node = cell.new_node()
    await node.start(joins=await _start_cluster(cell, 1))

    async def call() -> None:
        response = await node.send("update", "sys/init", {"secret_shares": 1, "secret_threshold": 1})
        if b"cluster.join_ids does not match" not in response.body:
            raise CallFailed(response.body)

    return call


async def _join(cell: Cell) -> Call:
    node = await _start_cluster(cell, 1)
    ca = node.certificates / "ca"
    environment = node.environment | {"VAULT_ADDR": node.url, "VAULT_TOKEN": node.token, "VAULT_CACERT": f"{ca}.crt"}

    async def run(arguments: str) -> str:
        command = [f"{sys.prefix}/bin/holdfast", "operator", *arguments.split()]
        done = await asyncio.to_thread(subprocess.run, command, env=environment, capture_output=True, text=True)
        if done.returncode:
            raise CallFailed(done.stderr)
        return done.stdout

    async def call() -> None:
        new = cell.new_node()
        (new.directory / "token").write_text(await run("raft join-token create"))
        await run(
            f"raft join {new.name} 127.0.0.2:{new.port + 1} 127.0.0.2:{new.port}"
            f" -join-token=@{new.directory}/token -config-dir={new.directory}/config -data-dir={new.directory}/data"
        )
        await node.write("sys/storage/raft/remove-peer", server_id=new.name)

    await run(f"pki import-ca -cert={ca}.crt -key={ca}.key")
    return call


_sequential = partial(Row, is_sequential=True)
_permanent = partial(Row, is_sequential=True, is_permanent=True)

NODE_ROWS = {
    "audit/socket:tcp": _sequential(set_up=partial(_audit, "socket", "tcp"), has_tls=False),
    "audit/socket:udp": _sequential(set_up=partial(_audit, "socket", "udp"), has_tls=False, is_udp=True),
    "audit/syslog": _sequential(set_up=partial(_audit, "syslog", "tcp"), is_in_vault=False),
    "audit/http": _sequential(set_up=partial(_audit, "http", "tcp"), is_in_vault=False, uses_proxy=True),
    **{
        f"seal/{kind}": _sequential(set_up=partial(_seal, kind), uses_proxy=True, is_in_vault=is_in_vault)
        for kind, is_in_vault in (("transit", True), ("awskms", True), ("azurekeyvault", False), ("gcpckms", False))
    },
    "node/snapshots": _permanent(set_up=_snapshots, is_in_vault=False, uses_proxy=True),
    "node/peers": _permanent(set_up=_peers),
    "node/replication": _permanent(set_up=_replication, is_in_vault=False),
    "node/join": _permanent(set_up=_join, is_in_vault=False, remembers_addresses=False),
    "node/retry-join": _permanent(set_up=_retry_join, is_in_vault=False),
}
