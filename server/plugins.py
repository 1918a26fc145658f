"""The engines that a node can mount: the built-in ones and the plug-ins listed in its configuration.

A plug-in runs in the node's process with the node's full access. It can therefore be loaded only from the configuration
file, never by a request.
"""

import importlib
import re
from collections.abc import Callable, Mapping, Sequence
from typing import Any, cast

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
from holdfast.core.plugin.helpers.crypto.hsm import Hsm
from holdfast.core.plugin.internal.catalog import Plugin
from holdfast.core.plugin_host.plugin_host import PluginHost
from holdfast.engines.aws import AwsEngine
from holdfast.engines.database import DatabaseEngine
from holdfast.engines.database.drivers import Connections
from holdfast.engines.gcp import GcpEngine
from holdfast.engines.kubernetes import KubernetesEngine
from holdfast.engines.kv.engine import KvEngine
from holdfast.engines.kv.rotation.runner import BuildArn
from holdfast.engines.ldap import LdapEngine
from holdfast.engines.pki import PkiEngine
from holdfast.engines.rabbitmq import RabbitmqEngine
from holdfast.engines.ssh import SshEngine
from holdfast.engines.totp import TotpEngine
from holdfast.engines.transform import TransformEngine
from holdfast.engines.transit import TransitEngine
from holdfast.server.certificates.plugin_clients import VerifyingMethod
from holdfast.server.config import ConfigError

ENGINES: tuple[Callable[[], Engine], ...] = (
    KvEngine,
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
"""The built-in secrets engines and auth methods. Register a new one here."""

PLUGINS_MAX = 64
"""The maximum number of configured plug-ins."""

_TYPE = re.compile(r"[a-z0-9][a-z0-9_-]{0,63}")


def load(
    names: Sequence[str], hsm: Hsm | None = None, host: PluginHost | None = None, build_arn: BuildArn | None = None
) -> Sequence[Plugin]:
    """Return the built-in engines followed by the configured plug-ins. Raises ConfigError for the field "plugins[n]".

    names: "module:attribute" of an engine, or of a callable without arguments that returns one.
    hsm: the HSM for non-exportable keys, if configured.
    host: runs binary database plug-ins.
    build_arn: returns the ARN of a KV secret in this cluster.
    """
    arguments: Mapping[object, tuple[Any, ...]] = {
        KvEngine: (Connections(), build_arn),
        TransitEngine: (hsm,),
        PkiEngine: (hsm,),
        SshEngine: (hsm,),
        DatabaseEngine: (Connections(host=host),),
    }
    loaded = [Plugin(engine=make(*arguments.get(make, ()))) for make in ENGINES]
    if len(names) > PLUGINS_MAX:
        raise ConfigError(f"plugins: at most {PLUGINS_MAX} may be configured")
    for index, name in enumerate(names):
        where = f"plugins[{index}]: {name!r}"
        plugin = _load(name, where)
        taken = next((p for p in loaded if (p.kind, p.type) == (plugin.kind, plugin.type)), None)
        if taken is not None:
            owner = "a built-in engine" if taken.builtin else f"the plug-in {taken.origin!r}"
            raise ConfigError(f"{where}: the type {plugin.type!r} is already used by {owner}: choose another type")
        loaded.append(plugin)
    return loaded


def served(plugins: Sequence[Plugin], kind: str) -> Mapping[str, Engine]:
    """Return the engines of one kind ("secret" or "auth"), by type."""
    return {
        plugin.type: cast("Engine", VerifyingMethod(plugin.engine))
        if kind == "auth" and not plugin.builtin
        else plugin.engine
        for plugin in plugins
        if plugin.kind == kind
    }


def _load(name: str, where: str) -> Plugin:
    module_name, _, attribute = name.partition(":")
    if not module_name or not attribute.isidentifier():
        raise ConfigError(f'{where}: write "module:attribute", such as "acme.engine:AcmeEngine"')
    try:
        module = importlib.import_module(module_name)
    except Exception as error:
        # Third-party code can raise anything, and the operator needs the full message.
        raise ConfigError(
            f"{where}: the module cannot be imported ({type(error).__name__}: {error}): install it for the Python that"
            " runs this node"
        ) from error
    factory = getattr(module, attribute, None)
    if factory is None:
        raise ConfigError(f"{where}: the module has no {attribute!r}")
    try:
        engine = factory if not isinstance(factory, type) and _is_engine(factory) else factory()
        _check(engine)
    except Exception as error:
        raise ConfigError(f"{where}: cannot create the engine ({type(error).__name__}: {error})") from error
    return Plugin(engine=engine, origin=name, version=str(getattr(module, "__version__", "")))


def _is_engine(found: Any) -> bool:
    return isinstance(getattr(found, "type", None), str) and callable(getattr(found, "paths", None))


def _check(engine: Any) -> None:
    """Raise ValueError unless this is an engine whose declarations can be used."""
    if not _is_engine(engine):
        raise ValueError('an engine must have a "type" and "paths()": see docs/development/writing-an-engine.md')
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
