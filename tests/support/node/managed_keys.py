"""A node's HSM client on a SoftHSM token, and the requests that register and grant a managed key."""

import os
import subprocess
from collections.abc import AsyncIterator, Callable, Mapping
from contextlib import asynccontextmanager
from typing import Any

import pytest
from support.node.core_node import CoreNode
from support.processes.running import configure
from support.pytest_plugins.prerequisites import require
from support.servers.softhsm import PIN, SoftHsm

from holdfast.client.local import LocalCluster
from holdfast.cluster.hsm import processes, signing_queue
from holdfast.cluster.hsm.messages import HsmSettings
from holdfast.cluster.hsm.processes import Hsm

KEYS = "sys/managed-keys/pkcs11"
ECDSA = {"mechanism": "0x1041", "curve": "P256"}
RSA = {"mechanism": "0x0001", "key_bits": 2048}


@asynccontextmanager
async def open_hsm(softhsm: SoftHsm) -> AsyncIterator[Hsm]:
    """Yield a client for `CoreNode(hsm=...)` and the engines. It has long timeouts, and no pause after a failure."""
    with pytest.MonkeyPatch.context() as patch:
        for name, value in {**softhsm.environment, "HSM_PIN": PIN}.items():
            patch.setenv(name, value)
        for name in ("USE_S", "GENERATE_S", "DESTROY_S"):
            patch.setattr(processes, name, 120.0)  # the machine may be busy
        patch.setattr(signing_queue, "SIGN_S", 100.0)
        patch.setattr(signing_queue, "PAUSE_S", 0.0)
        hsm = Hsm(HsmSettings(module=softhsm.module, token=softhsm.token, pin_env="HSM_PIN"))
        try:
            yield hsm
        finally:
            await hsm.stop()


def with_hsm(softhsm: SoftHsm, **sections: Any) -> Callable[[LocalCluster], None]:
    """Return a `prepare` for `running_cluster` that gives every node the token, and these sections of node.yaml."""

    def prepare(cluster: LocalCluster) -> None:
        for node in cluster.nodes:
            configure(node, hsm={"module": softhsm.module, "token": softhsm.token, "pin_env": "HSM_PIN"}, **sections)
            node.environment |= {**softhsm.environment, "HSM_PIN": PIN}

    return prepare


async def register(node: CoreNode, name: str, kind: Mapping[str, Any] = ECDSA, *, grant_to: str = "") -> None:
    """Register the key whose label is `name`, and generate it if it is missing. grant_to: an existing mount."""
    await node.ask("update", f"{KEYS}/{name}", {"key_label": name, "allow_generate_key": True, **kind})
    if grant_to:
        tuning = f"sys/mounts/{grant_to}/tune"
        allowed = (await node.ask("read", tuning)).get("allowed_managed_keys", [])
        await node.ask("update", tuning, {"allowed_managed_keys": [*allowed, name]})


def run_pkcs11_tool(softhsm: SoftHsm, *arguments: str) -> str:
    """Run OpenSC's tool, logged in to the token, and return its output."""
    tool = require("pkcs11-tool")
    login = ["--module", softhsm.module, "--token-label", softhsm.token, "--login", "--pin", PIN]
    environment = {**os.environ, **softhsm.environment}
    return subprocess.run(
        [tool, *login, *arguments], env=environment, check=True, capture_output=True, text=True
    ).stdout
