"""What a resource refers to: mounts, identities, keys and backends. Each is created when a case first names it."""

import base64
import json
from contextlib import ExitStack
from datetime import UTC, datetime, timedelta
from functools import cached_property
from pathlib import Path
from string import Template
from typing import Any
from unittest import mock

from botocore.auth import SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec, ed25519
from support.fakes.google_cloud import GoogleCloud, google_cloud
from support.processes.running import eventually
from support.samples import gcp as gcp_samples
from support.servers.moto_server import REGION, MotoServer, moto_server
from support.servers.postgres import Postgres, postgres
from support.servers.slapd import MANAGER, PASSWORDS, self_signed, slapd
from support.terraform.cases import Case
from support.vault.imported_engines import recording_server
from support.vault.vault_snapshots import Api

_PEM, _OPENSSH = serialization.Encoding.PEM, serialization.Encoding.OpenSSH
_STS_BODY = "Action=GetCallerIdentity&Version=2011-06-15"


class Shared:
    """The variables that all cases and servers share."""

    closed = "127.0.0.1:1"
    other_closed = "127.0.0.1:2"
    ldap_dn, ldap_password = MANAGER, PASSWORDS["manager"]

    def __init__(self, stack: ExitStack, folder: Path) -> None:
        self._stack, self._folder = stack, folder
        self.certificate, self.private_key = (file.read_text() for file in self_signed(folder, "DNS:ca.test"))
        key = ec.generate_private_key(ec.SECP256R1())
        self.public_key = key.public_key().public_bytes(_PEM, serialization.PublicFormat.SubjectPublicKeyInfo).decode()
        request = x509.CertificateSigningRequestBuilder(x509.Name.from_rfc4514_string("CN=www.shop.test"))
        self.csr = request.sign(key, hashes.SHA256()).public_bytes(_PEM).decode()
        ssh = ed25519.Ed25519PrivateKey.generate()
        private = ssh.private_bytes(_PEM, serialization.PrivateFormat.OpenSSH, serialization.NoEncryption())
        public = ssh.public_key().public_bytes(_OPENSSH, serialization.PublicFormat.OpenSSH)
        self.ssh_private_key, self.ssh_public_key = private.decode(), f"{public.decode()} ca@shop.test\n"

    @cached_property
    def database(self) -> Postgres:
        server = self._stack.enter_context(postgres())
        server.sql("CREATE ROLE app LOGIN")
        return server

    @cached_property
    def ldap_url(self) -> str:
        (self._folder / "slapd").mkdir()
        return self._stack.enter_context(slapd(self._folder / "slapd")).plain

    @cached_property
    def moto(self) -> MotoServer:
        return self._stack.enter_context(moto_server())

    @property
    def aws_url(self) -> str:
        return self.moto.endpoint

    @cached_property
    def google(self) -> GoogleCloud:
        return self._stack.enter_context(google_cloud())

    @property
    def gcp_credentials(self) -> str:
        return gcp_samples.credentials(token_uri=f"https://{self.closed}", private_key_id="first", client_id="1")

    @property
    def other_gcp_credentials(self) -> str:
        return gcp_samples.credentials(token_uri=f"https://{self.closed}", private_key_id="second", client_id="1")

    @cached_property
    def oidc_url(self) -> str:
        def respond(method: str, path: str) -> Any:
            discovery = {"issuer": server.url, "jwks_uri": f"{server.url}/keys", "authorization_endpoint": server.url}
            return {"keys": []} if path == "/keys" else discovery | {"token_endpoint": server.url}

        server = self._stack.enter_context(recording_server(respond))
        return server.url


class Fixtures:
    """The variables of one case on one server. `$name` is unique, and the path of the case's mount."""

    def __init__(self, shared: Shared, api: Api, case: Case, folder: Path) -> None:
        self._shared, self._api, self._case = shared, api, case
        self.name = f"{case.kind}-{case.label}".replace("_", "-")
        self.folder = folder

    def prepare(self) -> dict[str, Any]:
        """Create what the case needs, and return its arguments."""
        kind, _, engine = self._case.overrides.mount.rpartition("/")
        if engine:
            self._api.write(f"sys/{kind or 'mounts'}/{self.name}", type=engine)
        if engine == "kv-v2":  # Vault prepares the mount in the background
            eventually(lambda: self._api.request("GET", f"{self.name}/config").ok, "the mount serves")
        for path, body in self.resolve(self._case.overrides.setup).items():
            self._api.call("POST", path, body)
        return dict(self.resolve(self._case.arguments))

    def resolve(self, value: Any) -> Any:
        """Replace the variables in a value."""
        if isinstance(value, dict):
            return {self.resolve(key): self.resolve(item) for key, item in value.items()}
        if isinstance(value, list):
            return [self.resolve(item) for item in value]
        if not isinstance(value, str):
            return value
        template = Template(value)
        names = template.get_identifiers()
        return template.substitute({name: getattr(self if name in dir(self) else self._shared, name) for name in names})

    @cached_property
    def accessor(self) -> str:
        self._api.write(f"sys/auth/{self.name}-users", type="userpass")
        return str(self._api.read(f"sys/auth/{self.name}-users")["accessor"])

    @cached_property
    def entity(self) -> str:
        return str(self._api.write("identity/entity")["data"]["id"])

    @cached_property
    def group(self) -> str:
        return str(self._api.write("identity/group")["data"]["id"])

    @cached_property
    def other_group(self) -> str:
        return str(self._api.write("identity/group")["data"]["id"])

    @cached_property
    def external_group(self) -> str:
        return str(self._api.write("identity/group", type="external")["data"]["id"])

    @cached_property
    def mfa_method(self) -> str:
        return str(self._api.write("identity/mfa/method/totp", issuer="shop")["data"]["method_id"])

    @cached_property
    def password_policy(self) -> str:
        self._api.write(f"sys/policies/password/{self.name}", policy='length = 20\nrule "charset" { charset = "abc1" }')
        return self.name

    @cached_property
    def issuer(self) -> str:
        """The ID of a root CA in the case's mount."""
        root = self._api.write(
            f"{self.name}/root/generate/internal",
            common_name="Root",
            key_type="ec",
            ttl="700h",
            not_before_duration="1h",
        )
        return str(root["data"]["issuer_id"])

    @cached_property
    def postgres_connection(self) -> str:
        self._api.write(f"{self.name}/config/db", **self._shared.database.config)
        return "db"

    @cached_property
    def gcp_mount(self) -> str:
        """The case's mount, configured for the substitute of Google Cloud."""
        self._shared.google.accounts.setdefault("app@shop.iam.gserviceaccount.com", {})
        self._api.write(f"{self.name}/config", **self._shared.google.config())
        return self.name

    @cached_property
    def aws_user(self) -> str:
        name = f"{self.folder.name}-{self._case.label}-{self._case.kind}"
        self._shared.moto.client("iam").create_user(UserName=name)
        return name

    @cached_property
    def sts_headers(self) -> str:
        """The headers of a GetCallerIdentity request that `$aws_user` has signed, encoded for a login."""
        key = self._shared.moto.client("iam").create_access_key(UserName=self.aws_user)["AccessKey"]
        form = {"Content-Type": "application/x-www-form-urlencoded; charset=utf-8"}
        request = AWSRequest("POST", "https://sts.amazonaws.com/", form, _STS_BODY)
        # Each plan logs in again, so the signature must outlast the run. It is valid within 15 minutes of its date.
        with mock.patch("botocore.auth.get_current_datetime", return_value=datetime.now(UTC) + timedelta(minutes=14)):
            SigV4Auth(Credentials(key["AccessKeyId"], key["SecretAccessKey"]), "sts", REGION).add_auth(request)
        return base64.b64encode(
            json.dumps({name: [value] for name, value in request.headers.items()}).encode()
        ).decode()
