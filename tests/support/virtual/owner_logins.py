"""A login as `ada` to each built-in auth method, on `simulated_sites`. Only the provider is replaced."""

import itertools
from collections.abc import Callable, Iterator, Mapping
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass, field
from typing import Any
from unittest import mock

import jwt
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat
from support.inputs.client_certificates import Authority
from support.node.old_records import storing_without
from support.samples.engines import KEYTAB
from support.virtual.simulated_sites import Site

from holdfast.auth import github, kerberos, kubernetes, ldap, radius
from holdfast.auth.approle import ApproleMethod
from holdfast.auth.aws import api, documents
from holdfast.auth.aws.engine import AwsMethod
from holdfast.auth.azure import AzureMethod
from holdfast.auth.cert import CertMethod
from holdfast.auth.common import jwt_keys, records
from holdfast.auth.common.ldap_search import Person
from holdfast.auth.gcp.engine import GcpMethod
from holdfast.auth.jwt import JwtMethod, OidcMethod
from holdfast.auth.userpass import UserpassMethod

CREDENTIAL = "the-holders-credential"

_NOWHERE = "https://127.0.0.1:1"
_PUBLIC_KEY = (
    ec.generate_private_key(ec.SECP256R1()).public_key().public_bytes(Encoding.PEM, PublicFormat.SubjectPublicKeyInfo)
).decode()
_DIRECTORY = {"url": "ldaps://127.0.0.1:1", "userdn": "dc=x", "binddn": "cn=s", "bindpass": "x"}
_INSTANCE = {"instance_id": "1", "instance_name": "ada", "project_id": "shop", "project_number": 1, "zone": "a-b-c"}
_CLAIMS = {
    "sub": "ada",
    "aud": "vault/ada",
    "iat": 1,
    "exp": 2**32,
    "iss": "https://accounts.google.com",
    "email": "ada@shop.iam.gserviceaccount.com",
    "google": {"compute_engine": _INSTANCE},
}
_AZURE_CLAIMS = _CLAIMS | {"iss": "https://sts.windows.net/t/", "tid": "t", "oid": "ada"}


def _encode(claims: Mapping[str, Any]) -> str:
    return jwt.encode(dict(claims), jwt.Key.load("k" * 32, "HS256"))


@dataclass(frozen=True)
class Method:
    """account: the path of the user or role, below the mount. is_mapping: a login also works without it."""

    engine: Any
    account: str
    login: str
    credentials: Mapping[str, Any]
    settings: Mapping[str, Any] = field(default_factory=dict)
    configs: Mapping[str, Mapping[str, Any]] = field(default_factory=dict)
    policies_field: str = "token_policies"
    is_mapping: bool = False

    @property
    def name(self) -> str:
        return self.engine.type


_JWT = {"role": "ada", "jwt": _encode(_CLAIMS)}
_JWT_ROLE = {"role_type": "jwt", "user_claim": "sub", "bound_audiences": "vault/ada", "bound_subject": "ada"}
_PASSWORD = {"password": CREDENTIAL}

METHODS = (
    Method(UserpassMethod, "users/ada", "login/ada", _PASSWORD, _PASSWORD),
    Method(ApproleMethod, "role/ada", "login", {"role_id": "ada"}, {"role_id": "ada"}),
    Method(CertMethod, "certs/ada", "login", {}),
    Method(JwtMethod, "role/ada", "login", _JWT, _JWT_ROLE, {"config": {"jwt_validation_pubkeys": [_PUBLIC_KEY]}}),
    Method(OidcMethod, "role/ada", "login", _JWT, _JWT_ROLE, {"config": {"jwt_validation_pubkeys": [_PUBLIC_KEY]}}),
    Method(
        kubernetes.KubernetesMethod,
        "role/ada",
        "login",
        _JWT,
        {"bound_service_account_names": "ada", "bound_service_account_namespaces": "shop", "audience": "vault"},
        {"config": {"kubernetes_host": _NOWHERE}},
    ),
    Method(
        AwsMethod,
        "role/ada",
        "login",
        {"role": "ada", "pkcs7": "x", "nonce": "the-instances-nonce"},
        {"auth_type": "ec2", "bound_account_id": "123456789012"},
        {"config/client": {"endpoint": _NOWHERE, "access_key": "x", "secret_key": "x"}},
    ),
    Method(
        AzureMethod,
        "role/ada",
        "login",
        {"role": "ada", "jwt": _encode(_AZURE_CLAIMS)},
        {"bound_service_principal_ids": "ada"},
        {"config": {"tenant_id": "t", "resource": "vault/ada", "jwks_url": _NOWHERE}},
    ),
    Method(
        GcpMethod,
        "role/ada",
        "login",
        _JWT,
        {"type": "gce", "bound_projects": "shop"},
        {"config": {"custom_endpoint": {"api": _NOWHERE, "compute": _NOWHERE}, "gce_alias": "instance_id"}},
    ),
    Method(ldap.LdapMethod, "users/ada", "login/ada", _PASSWORD, {}, {"config": _DIRECTORY}, "policies", True),
    Method(
        kerberos.KerberosMethod,
        "groups/ops",
        "login",
        {"authorization": "Negotiate YQ=="},
        {},
        {"config": {"keytab": KEYTAB, "service_account": "HTTP/vault.example.com"}, "config/ldap": _DIRECTORY},
        "policies",
        True,
    ),
    Method(
        radius.RadiusMethod,
        "users/ada",
        "login/ada",
        _PASSWORD,
        {},
        {"config": {"host": "127.0.0.1", "secret": "s", "reauthenticate_on_renewal": True}},
        "policies",
        True,
    ),
    Method(
        github.GithubMethod,
        "map/users/ada",
        "login",
        {"token": CREDENTIAL},
        {},
        {"config": {"organization": "acme", "organization_id": 7, "base_url": _NOWHERE}},
        "value",
        True,
    ),
)


@contextmanager
def replace_providers() -> Iterator[Callable[[], int]]:
    """Let every method's identity provider accept `ada`. Yield a function that counts the calls so far."""
    tickets = (kerberos.TicketVerification("ada@EXAMPLE.COM", str(number)) for number in itertools.count())
    document = documents.Document("i-1", "123456789012", "eu-west-1", "ami-1", "2027-01-01T00:00:00Z")
    instance = api.Instance("i-1", "123456789012", "ami-1", "vpc-1", "subnet-1", "")
    person = Person("cn=ada", ("ops",))

    def read_claims(_ctx: object, _view: object, _config: object, token: str, **_more: object) -> Any:
        return jwt.decode(token, options={"verify_signature": False})

    replacements = (
        (ldap, "authenticate_user", mock.Mock(return_value=person)),
        (ldap, "canonical_name", mock.Mock(return_value="")),
        (kerberos, "verify_ticket", mock.Mock(side_effect=tickets)),
        (kerberos, "look_up", mock.Mock(return_value=person)),
        (radius, "accepted", mock.Mock(return_value="ada")),
        (github, "member", mock.Mock(return_value=github.Member("ada", ("ops",), 1))),
        (documents, "verify_document", mock.Mock(return_value=document)),
        (api, "instance", mock.Mock(return_value=instance)),
        (kubernetes, "_review", mock.AsyncMock(return_value=("", "", ("shop", "ada", "uid")))),
        (jwt_keys, "verified_claims", mock.AsyncMock(side_effect=read_claims)),
    )
    with ExitStack() as patches:
        for module, name, replacement in replacements:
            patches.enter_context(mock.patch.object(module, name, replacement))
        yield lambda: sum(replacement.call_count for _, _, replacement in replacements)


@contextmanager
def below_level_8() -> Iterator[None]:
    """Store accounts, aliases and subscriptions as 0.8.0 did, without what tells two of one name apart."""
    empty_ids = mock.patch.object(records, "_ACCOUNT_ID_BYTES", 0)
    with empty_ids, storing_without("account_created", "assigned", "alias_assigned"):
        yield


class Holder:
    """Has `ada`'s credentials for one method. site: an operator's view."""

    def __init__(self, site: Site, method: Method) -> None:
        self.account = f"auth/{method.name}/{method.account}"
        self.credentials = dict(method.credentials)
        self._site = site
        self._method = method
        self._authority = Authority(now=site.cluster.running_node().base.runtime.now())

    async def enable(self) -> None:
        await self._site.write(f"sys/auth/{self._method.name}", type=self._method.name)
        for path, config in self._method.configs.items():
            await self._site.write(f"auth/{self._method.name}/{path}", **config)

    async def write_account(self, policy: str) -> None:
        """Create or update the user or role, with a new secret ID or the current password."""
        method = self._method
        settings = {**method.settings, method.policies_field: policy}
        if method.engine is CertMethod:
            settings["certificate"] = self._authority.held.pem
        if method.engine is UserpassMethod:
            settings |= self.credentials
        await self._site.write(self.account, **settings)
        if method.engine is ApproleMethod:
            self.credentials["secret_id"] = (await self._site.write(f"{self.account}/secret-id"))["secret_id"]

    async def log_in(self) -> dict[str, Any]:
        """Return the `auth` block of a new login."""
        method = self._method
        chain = {"certificates": self._authority.issue().chain} if method.engine is CertMethod else {}
        path = f"auth/{method.name}/{method.login}"
        return (await self._site.cluster.request("update", path, self.credentials, **chain)).auth
