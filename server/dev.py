"""`holdfastd dev`: a one-node cluster in a temporary folder.

It uses TLS with new certificates, the real consensus and storage layers, and is initialized through the API port.
"""

from __future__ import annotations

import asyncio
import json
import os
import secrets
import shutil
import socket
import tempfile
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from typing import TYPE_CHECKING, Literal, cast

import grpc

from holdfast.proto.v1 import logical_pb2, sys_pb2
from holdfast.proto.v1.logical_pb2_grpc import LogicalServiceStub
from holdfast.proto.v1.sys_pb2_grpc import SysServiceStub
from holdfast.server.config import (
    Address,
    ApiConfig,
    ClusterConfig,
    ConfigError,
    InitialMember,
    LogConfig,
    NodeConfig,
    TlsFiles,
    parse_address,
)
from holdfast.server.join.fields import is_ip
from holdfast.server.lifecycle import run
from holdfast.server.pki import create_ca, issue_node
from holdfast.server.telemetry.logging import configure

if TYPE_CHECKING:
    from holdfast.proto.v1.logical_pb2_grpc import LogicalServiceAsyncStub
    from holdfast.proto.v1.sys_pb2_grpc import SysServiceAsyncStub

LOOPBACK = "127.0.0.1"
EVERYWHERE = ("0.0.0.0", "::")  # noqa: S104  (what people say who run it in a container)
NODE_ID = "dev"
INIT_TIMEOUT_S = 30.0
RETRY_S = 0.05

PORTS = range(10_000, 12_000)
"""The range searched for free ports. It is below the ephemeral range, so outgoing connections cannot take a chosen port
before the node binds it.
"""

_BANNER = """
  WARNING: this is a development node. It is initialised with one share and unsealed, its root token is below, and
  everything in it is gone when it stops. Never keep a secret in it.

  Address      {address}
  CA file      {ca_file}
  Root token   {root_token}

  export HOLDFAST_ADDR={address}
  export HOLDFAST_CACERT={ca_file}
  export HOLDFAST_TOKEN={root_token}

  Press Ctrl-C to stop.
"""


async def run_dev(
    *,
    port: int | None,
    log_level: str,
    echo: Callable[[str], None],
    root_token_id: str = "",
    listen_address: str = "",
) -> int:
    """Run the development node until Ctrl-C, and return the exit code.

    echo: prints a message to the user.
    root_token_id: the root token to use instead of a random one.
    listen_address: the API address, host:port. Defaults to `port`, or a free port, on loopback.
    """
    with _vanishing_folder() as folder:
        try:
            bind = parse_address(listen_address) if listen_address else Address(LOOPBACK, port or 0)
        except ValueError as error:
            raise ConfigError(f"invalid listen address: {error}") from None
        config = _config(folder, bind, log_level)
        configure(config.log, node_id=config.node_id)
        introduction = asyncio.create_task(_introduce(config, echo, root_token_id), name="introduction")
        running = asyncio.create_task(run(config), name="node")
        await asyncio.wait({introduction, running}, return_when=asyncio.FIRST_COMPLETED)
        if running.done():
            introduction.cancel()
            await asyncio.wait({introduction})
        else:
            introduction.result()
        return await running


@contextmanager
def _vanishing_folder() -> Iterator[Path]:
    """Create a temporary folder with mode 0700, in /dev/shm if available, and remove it on exit."""
    shared_memory = "/dev/shm"  # noqa: S108 - mkdtemp makes the name, and the folder is 0700
    parent = shared_memory if os.access(shared_memory, os.W_OK | os.X_OK) else None
    folder = Path(tempfile.mkdtemp(prefix="holdfast-dev-", dir=parent))
    try:
        yield folder
    finally:
        shutil.rmtree(folder, ignore_errors=True)


def _config(folder: Path, bind: Address, log_level: str) -> NodeConfig:
    every = bind.host in EVERYWHERE
    host = LOOPBACK if every else bind.host
    names, addresses = (["localhost"], [LOOPBACK, host]) if is_ip(host) else (["localhost", host], [LOOPBACK])
    create_ca(folder / "certs", "holdfast dev")
    files = issue_node(folder / "certs", NODE_ID, names, list(dict.fromkeys(addresses)))
    tls = TlsFiles(
        cert_file=str(files.cert_file), key_file=str(files.key_file), ca_file=str(folder / "certs" / "ca.crt")
    )
    if bind.port and not _free(bind):
        raise ConfigError(
            f"port {bind.port} is in use; stop the process that listens on it, or choose another port with --port"
        )
    free = _free_ports(2)
    port = bind.port or free[0]
    api, cluster = _text(host, port), _text(LOOPBACK, free[1])
    level = cast("Literal['debug', 'info', 'warning', 'error']", log_level)
    return NodeConfig(
        node_id=NODE_ID,
        cluster_name="dev",
        data_dir=str(folder / "data"),
        api=ApiConfig(bind=_text(bind.host, port), advertise=api, tls=tls),
        cluster=ClusterConfig(
            bind=cluster,
            advertise=cluster,
            tls=tls,
            initial_members=(InitialMember(node_id=NODE_ID, cluster_address=cluster, api_address=api),),
        ),
        log=LogConfig(level=level, format="console"),
    )


def _text(host: str, port: int) -> str:
    return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"


def _free(bind: Address) -> bool:
    with socket.socket(socket.AF_INET6 if ":" in bind.host else socket.AF_INET) as probe:
        probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        try:
            probe.bind(bind)
        except OSError:
            return False
    return True


def _free_ports(count: int) -> list[int]:
    ports: list[int] = []
    with ExitStack() as stack:
        while len(ports) < count:
            sock = stack.enter_context(socket.socket())
            with suppress(OSError):  # in use: try another port
                sock.bind((LOOPBACK, secrets.choice(PORTS)))
                ports.append(int(sock.getsockname()[1]))
    return ports


async def _introduce(config: NodeConfig, echo: Callable[[str], None], root_token_id: str) -> None:
    """Initialize and unseal the node through its API port, and print the connection details."""
    ca_file = config.api.tls.ca_file
    credentials = grpc.ssl_channel_credentials(Path(ca_file).read_bytes())  # noqa: ASYNC240 - once, at the start
    async with grpc.aio.secure_channel(config.api.advertise, credentials) as channel:
        stub: SysServiceAsyncStub = SysServiceStub(channel)
        initialized = await _initialize(stub)
        await stub.Unseal(sys_pb2.UnsealRequest(share=initialized.shares[0]), timeout=INIT_TIMEOUT_S)
        while not await _active(stub):  # noqa: ASYNC110 - what changes is on the other side of the wire
            await asyncio.sleep(RETRY_S)
        token = (
            await _replace_root(channel, initialized.root_token, root_token_id)
            if root_token_id
            else initialized.root_token
        )
    echo(_BANNER.format(address=config.api.advertise, ca_file=ca_file, root_token=token))


async def _replace_root(channel: grpc.aio.Channel, made: str, chosen: str) -> str:
    """Create the requested root token and revoke the generated one."""
    stub: LogicalServiceAsyncStub = LogicalServiceStub(channel)
    requests = {"auth/token/create-orphan": {"id": chosen, "policies": ["root"]}, "auth/token/revoke-self": {}}
    for path, data in requests.items():
        request = logical_pb2.ExecuteRequest(
            operation=logical_pb2.OPERATION_WRITE, path=path, data=json.dumps(data).encode()
        )
        try:
            await stub.Execute(request, metadata=(("x-holdfast-token", made),), timeout=INIT_TIMEOUT_S)
        except grpc.aio.AioRpcError as error:
            raise ConfigError(f"cannot set the requested root token: {error.details()}") from None
    return chosen


async def _initialize(stub: SysServiceAsyncStub) -> sys_pb2.InitResponse:
    """Initialize the cluster, retrying until the node is listening and is the leader."""
    request = sys_pb2.InitRequest(secret_shares=1, secret_threshold=1)
    async with asyncio.timeout(INIT_TIMEOUT_S):
        while True:
            try:
                return await stub.Init(request, wait_for_ready=True)
            except grpc.aio.AioRpcError as error:
                if error.code() is not grpc.StatusCode.UNAVAILABLE:
                    raise
                await asyncio.sleep(RETRY_S)


async def _active(stub: SysServiceAsyncStub) -> bool:
    health = await stub.Health(sys_pb2.HealthRequest(), timeout=INIT_TIMEOUT_S)
    return health.state == sys_pb2.HealthResponse.STATE_ACTIVE
