"""The values of `--server`: which server to start or to connect to."""

import os
import re
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path

from holdfast.benchmarks.servers.contract import Server, ServerError
from holdfast.benchmarks.servers.holdfast import Holdfast, StartedHoldfast
from holdfast.benchmarks.servers.started_vault import StartedVault
from holdfast.benchmarks.servers.vault_http import VaultHttp
from holdfast.client import ClientConfig, LocalError

FORMS = (
    "A server to measure. May be repeated; the first is compared with the others. holdfast: start new nodes."
    " holdfast@COMMIT: start nodes of an older commit. vault: start nodes with the `vault` command in PATH."
    " holdfast=HOST:PORT: use a running cluster. vault-http=https://HOST:PORT: use a server with Vault's API;"
    " vault-http1 uses HTTP/1.1. Append '#PID,PID' to an address to measure the CPU time of those processes."
)

_SPEC = re.compile(
    r"(?P<kind>holdfast|vault-http1?|vault)(@(?P<commit>[\w./-]+))?(=(?P<address>[^#]+))?(#(?P<pids>\d+(,\d+)*))?"
)


@dataclass(frozen=True)
class Spec:
    """A parsed `--server` value."""

    kind: str
    commit: str
    address: str
    pids: tuple[int, ...]


def parse(text: str) -> Spec:
    """Parse a `--server` value in one of the FORMS. Raises ServerError."""
    match = _SPEC.fullmatch(text)
    if match is None:
        raise ServerError(f"{text} is not a valid server; see --help")
    groups = {name: value or "" for name, value in match.groupdict().items()}
    spec = Spec(
        groups["kind"], groups["commit"], groups["address"], tuple(map(int, filter(None, groups["pids"].split(","))))
    )
    if spec.kind == "vault" and spec != Spec("vault", "", "", ()):
        raise ServerError("vault starts its own nodes; for a running server use vault-http=https://HOST:PORT")
    if spec.kind.startswith("vault-") and (spec.commit or not spec.address):
        raise ServerError(f"{spec.kind} uses a running server: give its address")
    if (spec.commit and spec.address) or (spec.pids and not spec.address):
        raise ServerError(f"{text} specifies both a server to start and the address of a running server")
    return spec


def start(text: str, folder: Path, nodes: int, environment: Mapping[str, str] = os.environ) -> Server:
    """Start or connect to the server that `text` specifies, and prepare it for requests. Raises ServerError.

    environment: supplies HOLDFAST_TOKEN and HOLDFAST_CACERT, or VAULT_TOKEN and VAULT_CACERT, for a running server.
    """
    spec = parse(text)
    if spec.kind == "vault":
        return StartedVault(folder, nodes)
    if not spec.address:
        return StartedHoldfast(folder, nodes, spec.commit)
    if spec.kind == "holdfast":
        try:
            config = ClientConfig.from_environment(environment, addresses=spec.address)
        except LocalError as error:
            raise ServerError(str(error)) from error
        return Holdfast("holdfast (running)", config, spec.pids)
    token, ca_file = environment.get("VAULT_TOKEN", ""), environment.get("VAULT_CACERT", "")
    if not token:
        raise ServerError(f"{spec.kind} needs a token in VAULT_TOKEN")
    return VaultHttp(
        spec.kind, spec.address, token, Path(ca_file) if ca_file else None, spec.pids, http1=spec.kind == "vault-http1"
    )
