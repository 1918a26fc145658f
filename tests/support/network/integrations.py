"""For each built-in plugin that calls another server: how to point a mount at a port and make it call.

A case configures its mount and sends one request. It must be repeatable, and succeed against the healthy server.
"""

import json
from base64 import b64encode
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from typing import Any, NamedTuple

import jwt
from cryptography import x509
from cryptography.hazmat.primitives.asymmetric import rsa
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
from cryptography.hazmat.primitives.serialization import Encoding
from support.fakes.stub_http_server import ReceivedRequest
from support.node.core_node import CoreNode
from support.samples.gcp import credentials
from support.servers import freeradius, kdc, slapd

from holdfast.common.gssapi import token_for
from holdfast.engines.kv import KvEngine
from holdfast.proto.errors import Unavailable

TIMEOUT_S = 18
"""Longer than a side effect and an HTTP call may take, so that their own timeouts are tested."""

SELF_CONTAINED = {"auth/approle", "auth/userpass", "secret/ssh", "secret/totp", "secret/transform", "secret/transit"}
"""The plugins that call no other server."""

_KEY = rsa.generate_private_key(65537, 2048)
_ACCOUNT = "web@shop.iam.gserviceaccount.com"
_AWS_USER = "arn:aws:iam::123456789012:user/web"


@dataclass(frozen=True)
class Mount:
    """A mount, and the port that it is to call. servers: the healthy ones, by name, for their credentials."""

    node: CoreNode
    path: str
    port: int
    servers: dict[str, Any]

    @property
    def url(self) -> str:
        return f"http://127.0.0.1:{self.port}"

    async def write(self, path: str, /, **data: Any) -> Any:
        return await self.node.ask("update", f"{self.path}/{path}", data, timeout_s=TIMEOUT_S)

    async def read(self, path: str) -> Any:
        return await self.node.ask("read", f"{self.path}/{path}", timeout_s=TIMEOUT_S)

    async def log_in(self, path: str = "login", **data: Any) -> None:
        await self.node.auth(f"{self.path}/{path}", data, token="", timeout_s=TIMEOUT_S)

    def sign(self, **claims: Any) -> str:
        now = int(self.node.time)
        return jwt.encode(
            {"iat": now, "nbf": now, "exp": now + 600, "sub": "1", **claims},
            jwt.Key.load(_KEY, "RS256"),
            headers={"kid": "k"},
        )


class Case(NamedTuple):
    """plugin: "KIND/TYPE". server: names the healthy server."""

    plugin: str
    server: str
    call: Callable[[Mount], Awaitable[None]]


def answer_http(request: ReceivedRequest) -> tuple[int, bytes]:
    """The healthy server of every case that uses HTTP."""
    if request.path == "/crl":
        now = datetime.now(UTC)
        builder = x509.CertificateRevocationListBuilder(x509.Name.from_rfc4514_string("CN=ca"), now, now + timedelta(1))
        return 200, builder.sign(Ed25519PrivateKey.generate(), None).public_bytes(Encoding.DER)
    if b"Action=GetUser" in request.body:
        user = f"<User><Arn>{_AWS_USER}</Arn><UserId>AIDA1</UserId></User>"
        return 200, f"<R><GetUserResult>{user}</GetUserResult></R>".encode()
    if b"Action=GetSessionToken" in request.body:
        key = "".join(f"<{name}>a</{name}>" for name in ("AccessKeyId", "SecretAccessKey", "SessionToken"))
        return 200, f"<R><GetSessionTokenResult><Credentials>{key}</Credentials></GetSessionTokenResult></R>".encode()
    if b"SecretId" in request.body:
        return 200 if request.path == "/functions/rotate" else 404, b"{}"
    pod = {"username": "system:serviceaccount:shop:web", "uid": "1"}
    document = {
        "keys": [{**jwt.algorithms.RSAAlgorithm.to_jwk(_KEY.public_key(), as_dict=True), "kid": "k"}],
        "issuer": f"http://{request.headers['Host']}",
        "jwks_uri": f"http://{request.headers['Host']}/keys",
        "status": {"authenticated": True, "user": pod, "allowed": True, "token": "a"},
        "id": 7,
        "tags": "administrator",
        "access_token": "a",
        "accessToken": "a",
        "expireTime": "2099-01-01T00:00:00Z",
    }
    return 200, json.dumps(document).encode()


async def _aws_auth(mount: Mount) -> None:
    await mount.write("config/client", access_key="a", secret_key="s", iam_endpoint=mount.url, sts_endpoint=mount.url)
    await mount.node.ask("delete", f"{mount.path}/role/web")
    await mount.write("role/web", bound_iam_principal_arn=_AWS_USER, resolve_aws_unique_ids=True)


async def _azure_auth(mount: Mount) -> None:
    await mount.write("config", tenant_id="t", resource="r", jwks_url=f"{mount.url}/keys")
    await mount.write("role/web", bound_service_principal_ids="o")
    await mount.log_in(role="web", jwt=mount.sign(aud="r", iss="https://sts.windows.net/t/", tid="t", oid="o"))


async def _cert_auth(mount: Mount) -> None:
    await mount.write("crls/ca", url=f"{mount.url}/crl")


async def _gcp_auth(mount: Mount) -> None:
    await mount.write("config", custom_endpoint={"api": mount.url})
    await mount.write("role/web", type="gce", bound_projects="shop")
    instance = {"instance_id": "42", "instance_name": "web", "project_id": "shop", "zone": "europe-west3-a"}
    claims = {"email": _ACCOUNT, "email_verified": True, "google": {"compute_engine": instance}}
    await mount.log_in(role="web", jwt=mount.sign(aud="http://vault/web", iss="https://accounts.google.com", **claims))


async def _github_auth(mount: Mount) -> None:
    await mount.write("config", organization="acme", base_url=mount.url)


async def _jwt_auth(mount: Mount) -> None:
    await mount.write("config", oidc_discovery_url=mount.url)


async def _kubernetes_auth(mount: Mount) -> None:
    await mount.write("config", kubernetes_host=mount.url, disable_local_ca_jwt=True)
    await mount.write("role/web", bound_service_account_names="web", bound_service_account_namespaces="shop")
    await mount.log_in(role="web", jwt=mount.sign())


def directory(*ports: int) -> dict[str, str]:
    """Return the configuration of an LDAP mount."""
    return {
        "url": ",".join(f"ldap://127.0.0.1:{port}" for port in ports),
        "binddn": slapd.MANAGER,
        "bindpass": slapd.PASSWORDS["manager"],
        "userdn": f"ou=people,{slapd.BASE}",
        "userattr": "uid",
    }


async def _ldap_auth(mount: Mount) -> None:
    await mount.write("config", **directory(mount.port))
    await mount.log_in("login/ada", password=slapd.PASSWORDS["ada"])


async def _kerberos_auth(mount: Mount) -> None:
    await mount.write("config", keytab=b64encode(mount.servers["kdc"].keytab).decode(), service_account=kdc.SERVICE)
    await mount.write("config/ldap", **directory(mount.port))
    await mount.log_in(authorization=f"Negotiate {b64encode(token_for(kdc.SERVICE)).decode()}")


async def _radius_auth(mount: Mount) -> None:
    await mount.write("config", host="127.0.0.1", port=mount.port, secret=freeradius.SECRET)
    await mount.log_in("login/ada", password=freeradius.PASSWORD)


async def _aws_engine(mount: Mount) -> None:
    endpoints = {"iam_endpoint": mount.url, "sts_endpoint": mount.url}
    await mount.write("config/root", access_key="a", secret_key="s", region="eu-west-1", max_retries=0, **endpoints)
    await mount.write("roles/web", credential_type="session_token")
    await mount.read("sts/web")


async def _gcp_engine(mount: Mount) -> None:
    key = credentials(token_uri=f"{mount.url}/token")
    await mount.write("config", credentials=key, endpoint=f"{mount.url}/{{service}}")
    await mount.write("impersonated-account/web", service_account_email=_ACCOUNT)
    await mount.read("impersonated-account/web/token")


async def _kubernetes_engine(mount: Mount) -> None:
    await mount.write("config", kubernetes_host=mount.url, service_account_jwt="a", disable_local_ca_jwt=True)
    await mount.write("roles/web", allowed_kubernetes_namespaces="shop", service_account_name="web")
    await mount.write("creds/web", kubernetes_namespace="shop")


async def _ldap_engine(mount: Mount) -> None:
    await mount.write("config", **directory(mount.port))
    ldif = f"dn: uid=bob,ou=people,{slapd.BASE}\nchangetype: modify\nreplace: sn\nsn: {{{{.Username}}}}\n-\n"
    await mount.write("role/web", creation_ldif=ldif, deletion_ldif=ldif)
    await mount.read("creds/web")


async def _rabbitmq_engine(mount: Mount) -> None:
    await mount.write("config/connection", connection_uri=mount.url, username="a", password="s")


async def _http_rotator(mount: Mount) -> None:
    name = f"app-{mount.node.time:.0f}"
    await mount.write("rotators/default", type="http", url=f"{mount.url}/functions/rotate", timeout=8)
    await mount.write(f"data/{name}", data={"password": "a"})
    await mount.write(f"rotation/{name}")
    work = mount.node.periodic_work(KvEngine())
    for _ in range(3):  # one step for the default mount, and at most two for this one
        await work.step()
        if problem := (await mount.read(f"rotation/{name}"))["problem"]:
            raise Unavailable(problem)


def _database(name: str) -> Case:
    async def call(mount: Mount) -> None:
        server = mount.servers[name]
        config = {key: str(value).replace(str(server.port), str(mount.port)) for key, value in server.config.items()}
        await mount.write("config/db", **config)

    return Case("secret/database", name, call)


CASES = (
    Case("auth/aws", "http", _aws_auth),
    Case("auth/azure", "http", _azure_auth),
    Case("auth/cert", "http", _cert_auth),
    Case("auth/gcp", "http", _gcp_auth),
    Case("auth/github", "http", _github_auth),
    Case("auth/jwt", "http", _jwt_auth),
    Case("auth/kerberos", "ldap", _kerberos_auth),
    Case("auth/kubernetes", "http", _kubernetes_auth),
    Case("auth/ldap", "ldap", _ldap_auth),
    Case("auth/oidc", "http", _jwt_auth),
    Case("auth/radius", "radius", _radius_auth),
    Case("secret/aws", "http", _aws_engine),
    *map(_database, ("mongodb", "mysql", "postgresql", "redis")),
    Case("secret/gcp", "http", _gcp_engine),
    Case("secret/kubernetes", "http", _kubernetes_engine),
    Case("secret/kv", "http", _http_rotator),
    Case("secret/ldap", "ldap", _ldap_engine),
    Case("secret/rabbitmq", "http", _rabbitmq_engine),
)
