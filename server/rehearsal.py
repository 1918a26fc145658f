"""`holdfastd rehearsal-node`: the throwaway node into which a rehearsal or a preflight imports a snapshot.

It is a development node with three differences: its audit devices discard their entries, its port accepts only the
certificate in its folder, and it stops when standard input closes, so it does not outlive a client that is killed.
Its key share exists only in memory, so the data in its folder cannot be decrypted afterwards.

Once the node serves, it prints one line of JSON: its address, TLS files, root token, unseal key, size limits, and the
TTLs of Vault's configuration with the notes about it.
"""

import asyncio
import json
import shutil
import signal
import sys
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any

import msgspec

from holdfast.common import insecure, json_codec
from holdfast.common.durations import parse_seconds
from holdfast.core.plugin.helpers import batches
from holdfast.gateways.grpc.operator_calls import Handle
from holdfast.server import config_file, dev
from holdfast.server.audit.settings import DiscardingAuditSettings
from holdfast.server.config import ConfigError, LogConfig, NodeConfig
from holdfast.server.lifecycle import run
from holdfast.server.process.event_loop import run_loop
from holdfast.server.telemetry.logging import configure

_ADOPTED = ("default_lease_ttl", "max_lease_ttl", "insecure_settings", "plugin_allowed_env", "plugin_allow_args")
"""The settings of Vault's configuration that affect what an import accepts or a request returns."""

_DISK_RESERVE = "16MiB"


def run_rehearsal_node(
    folder: Path, vault_config: Path | None, plugin_directory: str, settings: Sequence[str] = ()
) -> int:
    """Run the node in an empty folder, remove the folder, and return the exit code. Raises ConfigError.

    settings: each NAME=VALUE replaces a setting of Vault's configuration.
    """
    if any(folder.iterdir()):
        raise ConfigError(f"{folder} is not empty, and the node deletes its folder: name an empty one")
    try:
        return run_loop(_run(folder, vault_config, plugin_directory, dict(item.split("=", 1) for item in settings)))
    finally:
        shutil.rmtree(folder, ignore_errors=True)


async def _run(folder: Path, vault_config: Path | None, plugin_directory: str, settings: Mapping[str, str]) -> int:
    review = config_file.Review({}, []) if vault_config is None else config_file.review(vault_config)
    options = dev.DevOptions(for_import=True, tls_only=True, log=LogConfig(level="error", format="console"))
    config = _restrict(dev.node_config(folder, options), {**review.document, **settings})
    if plugin_directory:  # the node only checks the files: no plugin starts before an activation
        config = msgspec.structs.replace(config, plugin_directory=plugin_directory, plugin_allow_node_user=True)
    configure(config.log, node_id=config.node_id)
    insecure.export(forbid=config.insecure_settings == "forbid")
    description = {
        "address": config.api.advertise,
        **msgspec.structs.asdict(config.api.tls),
        "seals": [provider["type"] for provider in review.document.get("seal", {}).get("providers", {}).values()],
        "system": {
            "default_ttl_s": int(parse_seconds(review.document.get("default_lease_ttl", "0")) or 0),
            "max_ttl_s": int(parse_seconds(review.document.get("max_lease_ttl", "0")) or 0),
        },
        "limits": {
            "data_bytes": json_codec.DATA_BYTES_MAX,
            "batch_bytes": json_codec.BATCH_BYTES_MAX,
            "batch_items": batches.ITEMS_MAX,
            "depth": json_codec.DEPTH_MAX,
        },
        "notes": [
            {"severity": note.severity.name.lower(), "setting": note.setting, "text": note.text}
            for note in review.notes
        ],
    }

    async def prepare(handle: Handle) -> None:
        description["unseal_key"], description["token"] = await dev.set_up(handle, options)

    def announce() -> None:
        loop = asyncio.get_running_loop()

        def stop() -> None:
            loop.remove_reader(sys.stdin)
            signal.raise_signal(signal.SIGTERM)

        loop.add_reader(sys.stdin, stop)
        print(json.dumps(description), flush=True)  # noqa: T201

    return await run(config, prepare=prepare, on_ready=announce)


def _restrict(config: NodeConfig, document: Mapping[str, Any]) -> NodeConfig:
    api = msgspec.structs.replace(
        config.api, tls_require_and_verify_client_cert=True, tls_client_ca_file=config.api.tls.ca_file
    )
    adopted = {name: document[name] for name in _ADOPTED if name in document}
    audit = msgspec.convert(document.get("audit", {}), DiscardingAuditSettings)
    return msgspec.structs.replace(config, api=api, audit=audit, ui=False, disk_reserve=_DISK_RESERVE, **adopted)
