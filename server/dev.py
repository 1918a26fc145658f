"""Development mode: a one-node cluster in a temporary folder, with the real consensus and storage layers.

The node is initialized and unsealed before its port opens, so the root token works as soon as the port responds. The
port accepts both plain HTTP, as Vault's does, and TLS.
"""

import asyncio
import os
import secrets
import shutil
import socket
import tempfile
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from holdfast.common.files import save_file
from holdfast.core.request import Operation, Request
from holdfast.gateways.grpc.operator_calls import Handle
from holdfast.proto.errors import HoldfastError, InvalidArgument
from holdfast.server.certificates.pki import create_ca, issue_node
from holdfast.server.config import (
    Address,
    ApiConfig,
    ClusterConfig,
    ConfigError,
    InitialMember,
    LogConfig,
    NodeConfig,
    TlsFiles,
    format_address,
    parse_address,
)
from holdfast.server.dev_token import stored_token
from holdfast.server.join.fields import is_ip
from holdfast.server.lifecycle import run
from holdfast.server.telemetry.logging import configure

LOOPBACK = "127.0.0.1"
NODE_ID = "dev"
INIT_TIMEOUT_S = 60.0
RETRY_S = 0.05

PORTS = range(10_000, 12_000)
"""The range searched for free ports. It is below the ephemeral range, so outgoing connections cannot take a chosen port
before the node binds it.
"""

_BANNER = """
  WARNING: this is a development node. It is initialised with one share and unsealed, its root token is below, and
  everything in it is gone when it stops. Never keep a secret in it.

  Address      {address}
  Web UI       {ui_url}
  CA file      {ca_file}
  Root token   {root_token}

  export HOLDFAST_ADDR={address}
  export HOLDFAST_CACERT={ca_file}
  export HOLDFAST_TOKEN={root_token}

  For Vault's clients:

{vault_exports}

Unseal Key: {share}
Root Token: {root_token}

  Press Ctrl-C to stop.
"""


@dataclass(frozen=True, kw_only=True)
class DevOptions:
    """The options of a development node.

    listen_address: the API address, host:port. Defaults to `port`, or a free port, on loopback.
    root_token_id: the root token to use instead of a random token.
    store_token: whether the root token is stored for the commands while the node runs.
    kv_v1: whether secret/ is a version 1 key/value engine.
    for_import: whether secret/ stays unused, so that the cluster counts as empty.
    tls_only: whether plain HTTP is rejected.
    cert_dir: a folder that receives copies of the CA, certificate and key, under Vault's file names.
    extra_hosts: additional host names and IP addresses for the certificate.
    """

    port: int | None = None
    listen_address: str = ""
    log: LogConfig = field(default_factory=lambda: LogConfig(level="warning", format="console"))
    root_token_id: str = field(default="", repr=False)
    store_token: bool = False
    kv_v1: bool = False
    vault_mode: bool | None = None
    strict_rules: bool | None = None
    for_import: bool = False
    tls_only: bool = False
    cert_dir: Path | None = None
    extra_hosts: Sequence[str] = ()


async def run_dev(options: DevOptions, *, echo: Callable[[str], None]) -> int:
    """Run the development node until Ctrl-C, and return the exit code. echo: prints a message to the user."""
    with _temporary_folder() as folder, ExitStack() as cleanup:
        config = node_config(folder, options)
        configure(config.log, node_id=config.node_id)
        ca_file = config.api.tls.ca_file if options.cert_dir is None else _copy_tls(config.api.tls, options.cert_dir)
        credentials: dict[str, str] = {}

        async def prepare(handle: Handle) -> None:
            credentials["share"], credentials["root_token"] = await set_up(handle, options)
            if options.store_token:
                await asyncio.to_thread(cleanup.enter_context, stored_token(credentials["root_token"], echo))

        def print_banner() -> None:
            address = config.api.advertise
            exports = [f"VAULT_ADDR=https://{address}", f"VAULT_CACERT={ca_file}"]
            lines = (f"  export {text}" for text in (exports if options.tls_only else [f"VAULT_ADDR=http://{address}"]))
            fields = {"address": address, "ui_url": f"{'https' if options.tls_only else 'http'}://{address}/ui/"}
            echo(_BANNER.format(ca_file=ca_file, vault_exports="\n".join(lines), **fields, **credentials))

        return await run(config, prepare=prepare, on_ready=print_banner)


@contextmanager
def _temporary_folder() -> Iterator[Path]:
    """Create a temporary folder with mode 0700, in /dev/shm if available, and remove it on exit."""
    shared_memory = "/dev/shm"  # noqa: S108 - mkdtemp makes the name, and the folder is 0700
    parent = shared_memory if os.access(shared_memory, os.W_OK | os.X_OK) else None
    folder = Path(tempfile.mkdtemp(prefix="holdfast-dev-", dir=parent))
    try:
        yield folder
    finally:
        shutil.rmtree(folder, ignore_errors=True)


def node_config(folder: Path, options: DevOptions) -> NodeConfig:
    """Create the certificates of a one-node cluster in a folder, and return its configuration."""
    bind = Address(LOOPBACK, options.port or 0)
    if text := options.listen_address:
        try:
            bind = parse_address(f"0.0.0.0{text}" if text.startswith(":") else text)  # noqa: S104  (as in Vault)
        except ValueError as error:
            raise ConfigError(f"invalid listen address: {error}") from None
    if bind.port and not _free(bind):
        raise ConfigError(
            f"port {bind.port} is in use; stop the process that listens on it, or choose another port with --port"
            " or -dev-listen-address"
        )
    host = LOOPBACK if bind.unspecified else bind.host
    hosts = dict.fromkeys(("localhost", LOOPBACK, host, *options.extra_hosts))
    create_ca(folder / "certs", "holdfast dev")
    files = issue_node(folder / "certs", NODE_ID, [name for name in hosts if not is_ip(name)], [*filter(is_ip, hosts)])
    tls = TlsFiles(
        cert_file=str(files.cert_file), key_file=str(files.key_file), ca_file=str(folder / "certs" / "ca.crt")
    )
    free = _free_ports(2)
    port = bind.port or free[0]
    api, cluster = format_address(Address(host, port)), format_address(Address(LOOPBACK, free[1]))
    return NodeConfig(
        node_id=NODE_ID,
        cluster_name="dev",
        vault_mode=options.vault_mode,
        strict_rules=options.strict_rules,
        data_dir=str(folder / "data"),
        api=ApiConfig(
            bind=format_address(Address(bind.host, port)), advertise=api, tls=tls, tls_optional=not options.tls_only
        ),
        cluster=ClusterConfig(
            bind=cluster,
            advertise=cluster,
            tls=tls,
            initial_members=(InitialMember(node_id=NODE_ID, cluster_address=cluster, api_address=api),),
        ),
        log=options.log,
    )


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


def _copy_tls(tls: TlsFiles, folder: Path) -> str:
    """Copy the TLS files into a folder, and return the path of the CA's copy. Raises FailedPrecondition."""
    for source, name, mode in (
        (tls.ca_file, "vault-ca.pem", 0o644),
        (tls.cert_file, "vault-cert.pem", 0o644),
        (tls.key_file, "vault-key.pem", 0o600),
    ):
        save_file(folder / name, Path(source).read_bytes(), mode=mode)
    return str(folder.absolute() / "vault-ca.pem")


async def set_up(handle: Handle, options: DevOptions) -> tuple[str, str]:
    """Initialize, unseal and configure the node. Return its key share and its root token."""

    async def send(path: str, token: str = "", operation: Operation = Operation.UPDATE, **data: Any) -> dict[str, Any]:
        """Send a request, and repeat it while the node is not yet the active leader."""
        async with asyncio.timeout(INIT_TIMEOUT_S):
            while True:
                try:
                    return (await handle(Request(operation=operation, path=path, data=data, token=token))).data or {}
                except HoldfastError as error:
                    if not error.retryable:
                        raise
                await asyncio.sleep(RETRY_S)

    initialized = await send("sys/init", secret_shares=1, secret_threshold=1)
    share, token = initialized["keys"][0], initialized["root_token"]
    await send("sys/unseal", key=share)
    await send("auth/token/lookup-self", token, Operation.READ)
    if options.kv_v1:
        await send("sys/mounts/secret", token, Operation.DELETE)
        await send("sys/mounts/secret", token, type="kv", options={"version": "1"})
    elif (
        not options.for_import
    ):  # a tuned mount is not replaced by enabling an engine there, as on Vault's development server
        await send("sys/mounts/secret/tune", token)
    if options.root_token_id:
        try:
            await send("auth/token/create-orphan", token, id=options.root_token_id, policies=["root"])
        except InvalidArgument as error:
            raise ConfigError(f"cannot set the requested root token: {error.message}") from None
        await send("auth/token/revoke-self", token)
    return share, options.root_token_id or token
