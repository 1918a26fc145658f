"""The plug-ins that a worker process loads: those on the allowlist of `core/pipeline/allowlist.py`."""

from collections.abc import Mapping
from typing import Any, cast

from holdfast.auth.approle import ApproleMethod
from holdfast.auth.cert import CertMethod
from holdfast.auth.jwt import JwtMethod, OidcMethod
from holdfast.auth.kubernetes import KubernetesMethod
from holdfast.auth.userpass import UserpassMethod
from holdfast.core.pipeline.call import HandOver
from holdfast.core.plugin import Engine
from holdfast.core.plugin.helpers.crypto.hsm import Hsm
from holdfast.engines.kv.engine import KvEngine
from holdfast.engines.pki import PkiEngine
from holdfast.engines.ssh import SshEngine
from holdfast.engines.transit import TransitEngine


class _MainProcessHsm:
    """Passes a request that signs with a managed key to the main process. Stored keys still sign in the worker."""

    async def sign_with_managed_key(self, *args: Any, **more: Any) -> bytes:
        raise HandOver


def worker_engines(*, hsm: bool) -> Mapping[str, Engine]:
    """Return the secrets engines of a worker, by type. Requests for any other engine go to the main process.

    hsm: whether the node has an HSM, whose sessions belong to the main process.
    """
    engines: list[Engine] = [KvEngine(), SshEngine(cast("Hsm", _MainProcessHsm()) if hsm else None)]
    if not hsm:
        engines += TransitEngine(), PkiEngine()
    return {engine.type: engine for engine in engines}


def worker_methods() -> Mapping[str, Engine]:
    """Return the auth methods of a worker, by type."""
    methods: list[Engine] = [
        ApproleMethod(),
        CertMethod(),
        JwtMethod(),
        KubernetesMethod(),
        OidcMethod(),
        UserpassMethod(),
    ]
    return {method.type: method for method in methods}
