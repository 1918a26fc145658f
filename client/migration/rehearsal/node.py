"""Starts the throwaway node as a process, and removes it. `server/rehearsal.py` is the other side."""

import json
import os
import shutil
import subprocess
import tempfile
from collections.abc import Iterator, Mapping, Sequence
from contextlib import ExitStack, closing, contextmanager
from dataclasses import dataclass, field
from pathlib import Path
from typing import IO, NamedTuple

from holdfast.client.config import ClientConfig
from holdfast.client.local_errors import LocalError
from holdfast.client.migration.rehearsal.execution.api import Api
from holdfast.client.migration.rehearsal.execution.trial import SystemSettings
from holdfast.client.migration.replay.sizes import SizeLimits
from holdfast.client.sync import Client
from holdfast.client.system.files import read_at
from holdfast.common.tls import client_context
from holdfast.proto.errors import HoldfastError, Unavailable

_TIMEOUT_S = 120.0
_LOG_BYTES_MAX = 4096


class ConfigNote(NamedTuple):
    """A remark about one setting of Vault's configuration. severity: "error", "warning" or "change"."""

    severity: str
    setting: str
    text: str


@dataclass(frozen=True)
class ThrowawayNode:
    """A running, empty one-node cluster."""

    client: Client
    """Has the root token."""
    config: ClientConfig
    has_vault_config: bool
    notes: Sequence[ConfigNote]
    seals: Sequence[str]
    """The types of the auto-unseal providers in Vault's configuration."""
    api: Api
    system: SystemSettings
    limits: SizeLimits
    has_plugin_files: bool
    directory: Path
    unseal_key: str = field(repr=False)


@contextmanager
def throwaway_node(
    holdfastd: str,
    vault_config: Path | None,
    plugin_directory: Path | None = None,
    *,
    settings: Mapping[str, str] | None = None,
) -> Iterator[ThrowawayNode]:
    """Run a node in a temporary folder. settings: keys of node.yaml. Raises LocalError if it cannot start."""
    with ExitStack() as stack:
        try:
            folder = tempfile.mkdtemp(prefix="holdfast-rehearsal-")
            stack.callback(shutil.rmtree, folder, ignore_errors=True)
            log = stack.enter_context(tempfile.TemporaryFile())
            options = [] if vault_config is None else [f"--vault-config={vault_config}"]
            if plugin_directory is not None:
                options.append(f"--plugin-directory={plugin_directory.absolute()}")
            options += [f"--setting={name}={value}" for name, value in (settings or {}).items()]
            process = subprocess.Popen(  # noqa: S603 - the program is Holdfast's own
                [holdfastd, "rehearsal-node", folder, *options],
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                stderr=log,
                start_new_session=True,  # only this process should receive Ctrl-C
            )
        except OSError as error:
            raise LocalError(f"cannot start the rehearsal's node: {error}.") from None
        stack.enter_context(process)
        stack.callback(process.kill)
        assert process.stdout is not None
        if not (line := process.stdout.readline()):
            process.wait()
            reason = _read_end(log).removeprefix("holdfastd: ").rstrip(".")
            raise LocalError(f"cannot start the rehearsal's node: {reason or f'exit code {process.returncode}'}.")
        started = json.loads(line)
        config = ClientConfig(
            addresses=started["address"],
            token=started["token"],
            ca_file=Path(started["ca_file"]),
            client_cert_file=Path(started["cert_file"]),
            client_key_file=Path(started["key_file"]),
            timeout_s=_TIMEOUT_S,
        )
        client = stack.enter_context(Client(config))
        notes = [ConfigNote(**note) for note in started["notes"]]
        tls = client_context(cafile=started["ca_file"])
        tls.load_cert_chain(started["cert_file"], started["key_file"])
        api = stack.enter_context(closing(Api(f"https://{started['address']}", started["token"], tls)))
        try:
            yield ThrowawayNode(
                client=client,
                config=config,
                has_vault_config=vault_config is not None,
                notes=notes,
                seals=started["seals"],
                api=api,
                system=SystemSettings(**started["system"]),
                limits=SizeLimits(**started["limits"]),
                has_plugin_files=plugin_directory is not None,
                directory=Path(folder),
                unseal_key=started["unseal_key"],
            )
        except LocalError:
            raise
        except HoldfastError as error:  # its advice is for a cluster, and the log is about to be deleted
            details = _read_end(log) or "(empty)"
            raise Unavailable(f"the rehearsal's node failed: {error.message}\nIts log ends with:\n{details}") from error


def _read_end(log: IO[bytes]) -> str:
    start = max(0, os.fstat(log.fileno()).st_size - _LOG_BYTES_MAX)
    return read_at(log.fileno(), _LOG_BYTES_MAX, start).decode(errors="replace").strip()
