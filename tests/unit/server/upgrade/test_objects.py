"""The upgrade check's review of responses agrees with what a node does with the stored records."""

import functools
import importlib.util
import re
import sys
import tomllib
import typing
from contextlib import suppress
from importlib import metadata
from typing import Any

import pytest
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat
from support.inputs.client_certificates import Authority
from support.node.core_node import CoreNode
from support.pytest_plugins.prerequisites import ROOT
from support.virtual.races.plugin_areas import PLUGIN_AREAS

from holdfast.cluster.seal.providers.credentials import Credentials
from holdfast.core.plugin.internal.catalog import Plugin
from holdfast.core.plugin.internal.hooks import resolve_hooks
from holdfast.engines.database import DatabaseEngine
from holdfast.proto.errors import HoldfastError, NotFound
from holdfast.server import plugins
from holdfast.server.requirements.configured import PROVIDER_LIBRARIES
from holdfast.server.requirements.host import check_library
from holdfast.server.requirements.stored import StoredRequirements
from holdfast.server.upgrade.objects import Review, list_paths, review_objects
from holdfast.storage.transaction import Transaction

(FULL,) = tomllib.loads((ROOT / "pyproject.toml").read_text())["dependency-groups"]["full"]
EXTRAS = FULL.removeprefix("holdfast-secrets[server,").removesuffix("]").split(",")
CLOSED = "127.0.0.1:1"
ACCOUNT = {"username": "a", "password": "b"}
AWS = {"access_key": "AKIAAAAAAAAAAAAAAAAA", "secret_key": "b", "max_retries": 0}
AWS |= {"iam_endpoint": f"http://{CLOSED}", "sts_endpoint": f"http://{CLOSED}"}
DIRECTORY = {"url": f"ldap://{CLOSED}", "binddn": "cn=a", "bindpass": "b", "userdn": "o=x"}
DATABASES = {
    "postgresql": {"connection_url": f"postgresql://{CLOSED}/a"},
    "mysql": {"connection_url": f"a:b@tcp({CLOSED})/a"},
    "mongodb": {"connection_url": f"mongodb://{CLOSED}/a"},
    "valkey": {"host": "127.0.0.1", "port": 1},
}
CONNECTIONS = {
    name: {"plugin_name": f"{name}-database-plugin", "verify_connection": False, **ACCOUNT, **details}
    for name, details in DATABASES.items()
}
USES: dict[str, tuple[str, dict[str, Any], tuple[str, dict[str, Any]]]] = {
    **{name: ("database", {"config/a": data}, ("config/a", data)) for name, data in CONNECTIONS.items()},
    "ldap": ("ldap", {"config": DIRECTORY}, ("rotate-root", {})),
    "aws": ("aws", {"config/root": AWS}, ("config/rotate-root", {})),
    "ldap login": ("auth/ldap", {"config": DIRECTORY}, ("login/a", {"password": "b"})),
    "radius login": (
        "auth/radius",
        {"config": {"host": "127.0.0.1", "port": 1, "secret": "b", "read_timeout": 1}},
        ("login/a", {"password": "b"}),
    ),
    "aws login": (
        "auth/aws",
        {"config/client": AWS, "role/a": {"auth_type": "ec2", "bound_account_id": "123456789012"}},
        ("role/b", {"auth_type": "iam", "bound_iam_principal_arn": "arn:aws:iam::123456789012:role/b"}),
    ),
}
"""A mount's type, its objects, and a write that uses its library."""


def type_of(plugin: Plugin) -> str:
    return f"auth/{plugin.type}" if plugin.kind == "auth" else plugin.type


async def mount(plugin: Plugin) -> tuple[CoreNode, str]:
    is_method = plugin.kind == "auth"
    node = await CoreNode(**{"methods" if is_method else "engines": [plugin.engine]}).bootstrap()
    await node.ask("update", "sys/auth/m" if is_method else "sys/mounts/m", {"type": plugin.type})
    return node, "auth/m/" if is_method else "m/"


async def read_all(node: CoreNode, path: str) -> dict[str, Any]:
    responses = {}
    with suppress(NotFound):
        if not path.endswith("/"):
            return {path: await node.ask("read", path)}
        for name in (await node.ask("list", path))["keys"]:
            responses |= await read_all(node, path + name)
    return responses


async def review(node: CoreNode, path: str, kind: str) -> tuple[Review, dict[str, dict[str, Any]]]:
    mounts = [{"path": path, "type": kind, "options": {}, "accessor": ""}]
    objects = {prefix: await read_all(node, prefix) for prefix in list_paths(mounts)}
    return await review_objects(mounts, objects, []), objects


def reviewed_areas() -> list[str]:
    return [
        plugin.type if plugin.kind == "secret" else f"auth-{plugin.type}"
        for plugin in plugins.load(())
        if any(kind.rebuild for kind in resolve_hooks(plugin.engine).inventory.objects)
        and plugin.type not in ("kv", "database")
    ]


@pytest.mark.parametrize("name", reviewed_areas())
async def test_rebuilt_samples_have_the_findings_of_the_stored_ones(name: str) -> None:
    area = PLUGIN_AREAS[name]
    plugin = Plugin(engine=area.engines[0]())
    node, path = await mount(plugin)
    prefixes = tuple(list_paths([{"path": path, "type": type_of(plugin), "options": {}}]))
    seen = set()
    for step in area.script:
        if step.operation in ("create", "update") and step.path.startswith((*prefixes, f"{path}config")):
            with suppress(HoldfastError):
                await node.ask(step.operation, step.path, dict(step.data))
            result, objects = await review(node, path, type_of(plugin))
            stored = (await node.ask("read", "sys/diagnostics", {"prefix": path}))["findings"]
            expected = [(one["path"], one["problem"]) for one in stored if one["path"].startswith(prefixes)]
            assert sorted(result.findings) == sorted(expected)
            seen |= {prefix for prefix, responses in objects.items() if responses}
    assert seen == set(prefixes)


async def test_rebuilt_connections_have_the_findings_of_the_stored_ones() -> None:
    node, path = await mount(Plugin(engine=DatabaseEngine()))
    url = "postgresql://{{username}}:{{password}}@db.invalid/a?sslmode="
    for mode in ("disable", "verify-full"):
        await node.ask("update", f"m/config/{mode}", CONNECTIONS["postgresql"] | {"connection_url": url + mode})
    for name, tls in (("plain", {"tls": False}), ("tls", {"tls": True, "ca_cert": Authority().pem})):
        await node.ask("update", f"m/config/{name}", CONNECTIONS["valkey"] | {"host": "db.invalid", **tls})
    result, _ = await review(node, path, "database")
    stored = (await node.ask("read", "sys/diagnostics"))["findings"]
    assert sorted(result.findings) == [(one["path"], one["problem"]) for one in stored]
    assert len(stored) == 2


@pytest.mark.parametrize(
    ("kind", "name", "data", "pair"),
    [
        ("auth/ldap", "config", DIRECTORY, ("client_tls_cert", "client_tls_key")),
        ("auth/kerberos", "config/ldap", DIRECTORY, ("client_tls_cert", "client_tls_key")),
        ("ldap", "config", DIRECTORY, ("client_tls_cert", "client_tls_key")),
        ("database", "config/a", CONNECTIONS["postgresql"], ("tls_certificate", "private_key")),
    ],
)
async def test_secrets_that_a_read_omits_cause_no_finding(
    kind: str, name: str, data: dict[str, Any], pair: tuple[str, str]
) -> None:
    node, path = await mount(next(plugin for plugin in plugins.load(()) if type_of(plugin) == kind))
    authority = Authority()
    key = authority.held.key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption()).decode()
    await node.ask("update", path + name, data | dict(zip(pair, (authority.pem, key), strict=True)))
    result, _ = await review(node, path, kind)
    stored = (await node.ask("read", "sys/diagnostics", {"prefix": path}))["findings"]
    assert result == Review(findings=[(one["path"], one["problem"]) for one in stored])


async def test_objects_that_only_an_earlier_release_accepts_are_named() -> None:
    mounts = [{"path": "team/auth/tls/", "type": "auth/cert", "options": {}, "accessor": ""}]
    roles = {"team/auth/tls/certs/a": {"certificate": "no PEM"}, "team/auth/tls/certs/b": {"token_ttl": "never"}}
    result = await review_objects(mounts, {"team/auth/tls/certs/": roles}, [("team/", "c", "path {")])
    assert sorted(path for path, _ in result.findings) == [*roles, "team/sys/policies/acl/c"]


@functools.cache
def modules_of(extra: str) -> set[str]:
    """Return the top-level modules of the distributions that an extra names."""
    declared = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]["optional-dependencies"][extra]
    names = [re.match(r"[\w-]+", requirement)[0] for requirement in declared]
    names += ["botocore"] if "boto3" in names else []
    return {file.parts[0] for name in names for file in metadata.files(name) if file.suffix == ".py"} - {".."}


def remove(extra: str, patch: pytest.MonkeyPatch) -> None:
    """Make the process behave as if it had started without an extra."""
    for name in [*sys.modules, *modules_of(extra)]:
        if name.partition(".")[0] in modules_of(extra):
            patch.setitem(sys.modules, name, None)
        elif re.match(r"holdfast.(engines.database.(postgresql|mysql|mongodb|redis)|.*\.ldap_library)", name):
            patch.delitem(sys.modules, name)
            parent, _, child = name.rpartition(".")
            patch.delattr(sys.modules[parent], child)
    sys.modules["holdfast.engines.aws.client"]._session.cache_clear()
    sys.modules["holdfast.auth.aws.api"]._client.cache_clear()


@pytest.mark.exhaustive
@pytest.mark.parametrize("use", USES)
async def test_without_any_one_extra_the_checks_fail_exactly_if_the_mount_does(use: str) -> None:
    kind, objects, (request, parameters) = USES[use]
    needed = []
    for extra in EXTRAS:
        plugin = next(plugin for plugin in plugins.load(()) if type_of(plugin) == kind)
        node, path = await mount(plugin)
        for name, data in objects.items():
            await node.ask("update", path + name, data)
        if kind == "database":
            plugin.engine._connections.__init__()  # forget the loaded driver
        with pytest.MonkeyPatch.context() as patch:
            remove(extra, patch)
            result, _ = await review(node, path, kind)
            txn = Transaction(node.consensus, node.open_barrier())
            stored = await StoredRequirements(plugins.load(())).read(txn, lambda *_: True)
            try:
                await node.ask("update", path + request, parameters)
            except HoldfastError as error:
                needed += [extra] if "holdfast-secrets[" in error.message else []
            assert [f"`{extra}`" in line for line in result.missing] == [True] * (extra in needed), extra
            assert any(check_library(one.need) for one in stored) == (extra in needed), extra
    assert len(needed) == 1


def test_every_seal_provider_declares_libraries_of_the_named_extra() -> None:
    assert set(PROVIDER_LIBRARIES) == set(typing.get_args(Credentials))
    for libraries in PROVIDER_LIBRARIES.values():
        for library in libraries:
            assert library.module.partition(".")[0] in modules_of(library.extra)
            assert importlib.util.find_spec(library.module)
