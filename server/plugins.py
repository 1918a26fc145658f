"""The engines that a node can mount: those that it brings, one line each, and those that its configuration names.

An engine of somebody else's runs inside the node's process, with everything that the node can reach: the file of the
configuration is the only place that it can be named in, and no request loads any.
"""

from __future__ import annotations

import importlib
import re
from collections.abc import Callable, Mapping, Sequence
from typing import Any

from holdfast.auth.approle import ApproleMethod
from holdfast.auth.aws import AwsMethod
from holdfast.auth.azure import AzureMethod
from holdfast.auth.cert import CertMethod
from holdfast.auth.gcp import GcpMethod
from holdfast.auth.github import GithubMethod
from holdfast.auth.jwt import JwtMethod, OidcMethod
from holdfast.auth.kerberos import KerberosMethod
from holdfast.auth.kubernetes import KubernetesMethod
from holdfast.auth.ldap import LdapMethod
from holdfast.auth.radius import RadiusMethod
from holdfast.auth.userpass import UserpassMethod
from holdfast.core.mounts.paths import Pattern
from holdfast.core.plugin import Engine, Field, PathSpec
from holdfast.core.plugin.catalog import Plugin
from holdfast.core.plugin.helpers.crypto.hsm import Hsm
from holdfast.engines.aws import AwsEngine
from holdfast.engines.database import DatabaseEngine
from holdfast.engines.database.drivers import Connections
from holdfast.engines.gcp import GcpEngine
from holdfast.engines.kubernetes import KubernetesEngine
from holdfast.engines.kv.engine import KvEngine
from holdfast.engines.ldap import LdapEngine
from holdfast.engines.pki import PkiEngine
from holdfast.engines.rabbitmq import RabbitmqEngine
from holdfast.engines.ssh import SshEngine
from holdfast.engines.totp import TotpEngine
from holdfast.engines.transform import TransformEngine
from holdfast.engines.transit import TransitEngine
from holdfast.server.config import ConfigError

ENGINES: tuple[Callable[[], Engine], ...] = (
    lambda: KvEngine(Connections()),
    TransitEngine,
    TransformEngine,
    TotpEngine,
    PkiEngine,
    SshEngine,
    DatabaseEngine,
    AwsEngine,
    LdapEngine,
    RabbitmqEngine,
    KubernetesEngine,
    GcpEngine,
    UserpassMethod,
    ApproleMethod,
    JwtMethod,
    OidcMethod,
    KubernetesMethod,
    LdapMethod,
    CertMethod,
    AwsMethod,
    AzureMethod,
    GcpMethod,
    RadiusMethod,
    GithubMethod,
    KerberosMethod,
)
"""The registry of secret engines and auth methods: a new one is a line here."""

PLUGINS_MAX = 64
"""How many the configuration may name."""

_TYPE = re.compile(r"[a-z0-9][a-z0-9_-]{0,63}")


def load(names: Sequence[str], hsm: Hsm | None = None) -> Sequence[Plugin]:
    """All plug-ins: the node's own, then those of `names`, each "module:attribute" of something that gives an engine
    when it is called without arguments (a class, say) or is one. hsm: where keys may be that never leave it.

    Raises ConfigError with the field "plugins[n]" and what to do."""
    found = [Plugin(engine=make(hsm) if make in (TransitEngine, PkiEngine) else make()) for make in ENGINES]
    if len(names) > PLUGINS_MAX:
        raise ConfigError(f"plugins: at most {PLUGINS_MAX} may be configured")
    for index, name in enumerate(names):
        where = f"plugins[{index}]: {name!r}"
        plugin = _load(name, where)
        taken = next((p for p in found if (p.kind, p.type) == (plugin.kind, plugin.type)), None)
        if taken is not None:
            whose = "a built-in engine" if taken.builtin else f"the plug-in {taken.origin!r}"
            raise ConfigError(f"{where}: the type {plugin.type!r} is already used by {whose}: choose another type")
        found.append(plugin)
    return found


def served(plugins: Sequence[Plugin], kind: str) -> Mapping[str, Engine]:
    """The engines of a kind, by type."""
    return {plugin.type: plugin.engine for plugin in plugins if plugin.kind == kind}


def _load(name: str, where: str) -> Plugin:
    module_name, _, attribute = name.partition(":")
    if not module_name or not attribute.isidentifier():
        raise ConfigError(f'{where}: write "module:attribute", such as "acme.engine:AcmeEngine"')
    try:
        module = importlib.import_module(module_name)
    except Exception as error:
        # Anything may come out of another author's module: whoever wrote the configuration needs the whole of it.
        raise ConfigError(
            f"{where}: the module cannot be imported ({type(error).__name__}: {error}): install it for the Python that"
            " runs this node"
        ) from error
    found = getattr(module, attribute, None)
    if found is None:
        raise ConfigError(f"{where}: the module has no {attribute!r}")
    try:
        engine = found if not isinstance(found, type) and _is_engine(found) else found()
        _check(engine)
    except Exception as error:
        raise ConfigError(f"{where}: cannot create the engine ({type(error).__name__}: {error})") from error
    return Plugin(engine=engine, origin=name, version=str(getattr(module, "__version__", "")))


def _is_engine(found: Any) -> bool:
    return isinstance(getattr(found, "type", None), str) and callable(getattr(found, "paths", None))


def _check(engine: Any) -> None:
    """Raise ValueError unless this is an engine whose declarations can be used."""
    if not _is_engine(engine):
        raise ValueError('an engine has a "type" and "paths()": see docs/development/writing-an-engine.md')
    if not _TYPE.fullmatch(engine.type):
        raise ValueError("a type is 1 to 64 lower-case letters, digits, _ and -, and begins with a letter or digit")
    if Plugin(engine=engine).kind not in ("secret", "auth"):
        raise ValueError('kind must be "secret" or "auth"')
    specs = engine.paths()
    if not specs or not all(isinstance(spec, PathSpec) for spec in specs):
        raise ValueError("paths() must return at least one PathSpec")
    for spec in specs:
        Pattern.compile(spec.pattern)
        for declared in spec.operations.values():
            if not all(isinstance(member, Field) for member in declared.fields.values()):
                raise ValueError("each parameter of an operation must be declared with a Field, such as Text(help)")
