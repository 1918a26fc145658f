"""The rows of auth methods and secrets engines, generated from the cases of `support.network.integrations`."""

import functools
import os
import secrets
from dataclasses import dataclass, replace
from typing import Any

from support.clients.acme_client import AcmeClient
from support.network import integrations
from support.network.integrations import CASES, Case
from support.network_matrix.cells import Call, Cell, Row
from support.network_matrix.network import LOOPBACK
from support.network_matrix.nodes import CallFailed, Node, retry
from support.servers import kdc, mysql, nosql, postgres
from support.servers.freeradius import freeradius
from support.servers.slapd import slapd

from holdfast.core.plugin import RawBody

_CA_SETTINGS = {
    "auth/jwt": "oidc_discovery_ca_pem",
    "auth/oidc": "oidc_discovery_ca_pem",
    "auth/kubernetes": "kubernetes_ca_cert",
    "secret/kubernetes": "kubernetes_ca_cert",
}
_CACHING = ("auth/azure", "auth/gcp", "auth/github", "auth/jwt", "auth/oidc")
"""These need a new mount to call again."""
_TLS_ONLY = ("auth/azure", "auth/gcp", "secret/gcp")
_NOT_IN_VAULT = ("auth/azure", "auth/gcp", "secret/gcp", "secret/kv")

_DATABASES = {
    "postgresql": (postgres.postgres, 'CREATE ROLE "{{name}}"'),
    "mysql": (functools.partial(mysql.mysql_server, "mariadb"), mysql.CREATION),
    "mongodb": (nosql.mongodb_server, nosql.Mongodb.creation),
    "redis": (nosql.valkey_server, nosql.Valkey.creation),
}


@dataclass(frozen=True)
class _Mount(integrations.Mount):
    """overrides: for the request that configures the server."""

    address: str
    overrides: dict[str, str]

    @property
    def url(self) -> str:
        return self.address

    async def write(self, path: str, /, **data: Any) -> Any:
        names_server = any(LOOPBACK in str(value) or value == self.address for value in data.values())
        return await super().write(path, **data | (self.overrides if names_server else {}))

    def sign(self, **claims: Any) -> str:
        pod = {"namespace": "shop", "serviceaccount": {"name": "web", "uid": "1"}}
        return super().sign(**claims, **{"kubernetes.io": pod})


async def _enable(node: Node, plugin: str, **settings: Any) -> str:
    kind, name = plugin.split("/")
    path = f"{name}-{secrets.token_hex(4)}"
    if name == "kerberos":
        settings["config"] = {"passthrough_request_headers": ["Authorization"]}
    await node.write(f"sys/{'auth' if kind == 'auth' else 'mounts'}/{path}", type=name, **settings)
    return f"auth/{path}" if kind == "auth" else path


async def _plugin(case: Case, cell: Cell) -> Call:
    node: Any = await cell.node("plugins")
    port = 0
    url = ""
    servers = {}
    if case.server == "http":
        cell.uses_tls |= case.plugin in _TLS_ONLY
        setting = _CA_SETTINGS.get(case.plugin, "")
        url = await cell.url(has_ca_setting=bool(setting))
        overrides = {setting: cell.ca.pem} if setting and cell.uses_tls else {}
    elif case.server == "ldap":
        port = int((await cell.world.server("ldap", slapd)).plain.rpartition(":")[2])
        scheme = "ldaps" if cell.uses_tls else "ldap"
        overrides = {"url": f"{scheme}://{await cell.host.expose(port, cell.tls)}", "certificate": cell.ca.pem}
    else:
        assert case.server == "radius"
        port = await cell.world.server("radius", freeradius)
        await cell.host.expose_udp(port)
        overrides = {"host": cell.host.name}
    if case.plugin == "auth/kerberos":
        servers["kdc"] = await cell.world.server("kdc", kdc.kerberos)
        os.environ.update(servers["kdc"].environment)
        # Vault rejects the authorization data that MIT's KDC adds to a ticket.
        servers["kdc"].run("kadmin.local", f"modprinc +no_auth_data_required {kdc.SERVICE}\n")
        servers["kdc"].kinit()
    mount = _Mount(node, await _enable(node, case.plugin), port, servers, url, overrides)

    async def call() -> None:
        await case.call(replace(mount, path=await _enable(node, case.plugin)) if case.plugin in _CACHING else mount)

    return call


async def _database(case: Case, cell: Cell) -> Call:
    run, creation = _DATABASES[case.server]
    server = await cell.world.server(case.server, lambda _: run())
    node = await cell.node("plugins")
    tls = None if case.server == "mysql" else cell.tls  # MySQL negotiates TLS within its login
    await cell.host.expose(server.port, tls, is_postgresql=case.server == "postgresql")
    config: dict[str, Any] = {key: str(value).replace(LOOPBACK, cell.host.name) for key, value in server.config.items()}
    if case.server == "mongodb":
        config["connection_url"] += "?directConnection=true"
    if cell.uses_tls:
        if case.server == "mysql":
            config |= {"tls_ca": server.certificates.read("ca.crt"), "tls_server_name": "db.example.test"}
        elif case.server == "redis":
            config |= {"tls": True, "ca_cert": cell.ca.pem}
        else:
            url = config["connection_url"].replace("=disable", "=verify-full")
            config |= {"tls_ca": cell.ca.pem, "connection_url": url}
    path = await _enable(node, case.plugin)
    await node.write(f"{path}/config/db", **config, max_connection_lifetime="5s")
    await node.write(f"{path}/roles/web", db_name="db", creation_statements=[creation])
    return lambda: node.ask("read", f"{path}/creds/web")


async def _rotator(_: Case, cell: Cell) -> Call:
    node = await cell.node("plugins")
    path = await _enable(node, "secret/kv", options={"version": "2"})
    cell.uses_tls = True
    url = await cell.url(has_ca_setting=False)
    await node.write(f"{path}/rotators/default", type="http", url=f"{url}/functions/rotate")

    async def call() -> None:
        name = secrets.token_hex(8)
        await node.write(f"{path}/data/{name}", data={"password": "a"})
        await node.write(f"{path}/rotation/{name}")
        await cell.wait_for_text(name, 30)

    return call


class _AcmeOverHttp(AcmeClient):
    async def raw(self, operation: str, url: str, data: dict[str, Any] | None = None) -> RawBody:
        response = await self.node.send(operation, url.partition("/v1/")[2], data, token="")
        self.nonce = response.headers.get("Replay-Nonce", "")
        headers = (("Location", response.headers.get("Location", "")),)
        return RawBody(status=response.status, content_type="application/json", body=response.body, headers=headers)


async def _acme(cell: Cell) -> Call:
    node: Any = await cell.node("plugins")
    path = await _enable(node, "secret/pki", config={"allowed_response_headers": ["Replay-Nonce", "Link", "Location"]})
    await node.write(f"{path}/root/generate/internal", common_name="ca", key_type="ec")
    await node.write(f"{path}/config/cluster", path=f"{node.url}/v1/{path}")
    await node.write(f"{path}/config/acme", enabled=True)
    await cell.url()

    async def call() -> None:
        client = await _AcmeOverHttp(node, base=f"{node.url}/v1/{path}").register()
        cell.world.web.thumbprints[cell.host.name] = client.thumbprint
        [url] = (await client.order(cell.host.name))["authorizations"]
        [challenge] = [each for each in (await client.ask(url))["challenges"] if each["type"] == "http-01"]
        await client.ask(challenge["url"], {})

        async def check() -> None:
            if (authorization := await client.ask(url))["status"] != "valid":
                raise CallFailed([each.get("error") for each in authorization["challenges"]])

        await retry(check, 30)

    return call


def _row(case: Case) -> tuple[str, Row]:
    set_up = {"secret/database": _database, "secret/kv": _rotator}.get(case.plugin, _plugin)
    return f"{case.plugin}:{case.server}", Row(
        set_up=functools.partial(set_up, case),
        uses_proxy=case.server == "http",
        is_in_vault=case.plugin not in _NOT_IN_VAULT,
        is_udp=case.server == "radius",
        has_tls=case.server != "radius",
    )


PLUGIN_ROWS = dict(map(_row, CASES)) | {
    "secret/pki:http-01": Row(set_up=_acme, has_tls=False, remembers_addresses=False)
}
