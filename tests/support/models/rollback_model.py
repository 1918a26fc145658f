"""Applications that use a secret store at random, and remember what it acknowledged and what they revoked."""

import base64
import random
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Any

import psycopg
from cryptography import x509
from support.processes.running import eventually
from support.servers.postgres import CREATION, Postgres
from support.vault.vault_snapshots import Api
from support.vault.vault_versions import ec_key, is_oldest

ENGINE_USER = "engine"
_POLICY = 'path "secret/data/*" { capabilities = ["read"] }'
_VERSIONS_RETAINED = 4


@dataclass
class Credential:
    """Something that can be revoked. It has `origin`, the phase that issued it."""

    kind: str
    origin: int
    details: dict[str, Any]
    is_revoked: bool = False


@dataclass
class Secret:
    """A KV secret. A version is "live", "deleted" or "destroyed"."""

    values: list[str] = field(default_factory=list)
    states: list[str] = field(default_factory=list)


def set_up(vault: Api, database: Postgres) -> None:
    """Create the mounts and roles that the model uses."""
    if is_oldest(vault):
        database.use_md5()
    database.sql(f"CREATE ROLE {ENGINE_USER} SUPERUSER LOGIN PASSWORD 'first'; CREATE ROLE app LOGIN")
    for path, options in {"secret": {"version": "2"}, "flat": {"version": "1"}}.items():
        vault.write(f"sys/mounts/{path}", type="kv", options=options)
    for engine in ("transit", "pki", "database"):
        vault.write(f"sys/mounts/{engine}", type=engine)
    for method in ("approle", "userpass"):
        vault.write(f"sys/auth/{method}", type=method)
        vault.write(f"sys/auth/{method}/tune", user_lockout_config={"lockout_disable": True})
    vault.write("sys/policies/acl/app", policy=_POLICY)
    vault.write("auth/approle/role/app", token_policies="app")
    vault.write("pki/root/generate/internal", common_name="Root", ttl="700h", **ec_key(vault))
    vault.write("pki/roles/web", allow_any_name=True, ttl="10h", **ec_key(vault))
    vault.write("database/config/shop", **database.config | {"username": ENGINE_USER, "password": "first"})
    vault.write("database/roles/app", db_name="shop", creation_statements=CREATION, default_ttl="1h")
    if not is_oldest(vault):
        vault.write("database/static-roles/static", db_name="shop", username="app", rotation_period="24h")
    eventually(lambda: vault.request("POST", "secret/config", {"max_versions": _VERSIONS_RETAINED}).ok, "KV is ready")


class Model:
    """The expected state. `api` leads to whichever product serves the current phase."""

    def __init__(self, seed: int, api: Api, database: Postgres) -> None:
        self.api, self._database, self._random, self._phase = api, database, random.Random(seed), 0
        self.role_id = api.read("auth/approle/role/app/role-id")["role_id"]
        self.secrets: dict[str, Secret] = {}
        self.flat: dict[str, str | None] = {}
        self.key_versions: dict[str, int] = {}
        self.credentials: list[Credential] = []
        self.static_passwords = [] if is_oldest(api) else [api.read("database/static-creds/static")["password"]]

    def run_phase(self, extra: int) -> None:
        """Run every operation, and `extra` random ones. Each revocation applies to an old and a new credential."""
        self._phase += 1
        issue = [self._encrypt, self._create_token, self._create_secret_id, self._issue, self._lease, self._set_user]
        write = [self._write, self._write, self._write, self._write_flat]
        change = [self._change_version, self._change_version, self._purge, self._delete_flat, self._rotate_key]
        change += [self._rotate_static, self._rotate_root, self._rotate_ca, self._renew, self._retire_key_version]
        others = self._random.choices([*issue, *write * 3, *change, self._revoke], k=extra)
        for operations in ([*issue, *write] * 3, [*issue, *write, *change, *others]):
            for operation in self._random.sample(operations, len(operations)):
                operation()
        for kind in ("token", "secret ID", "certificate", "lease", "password"):
            for origin in {1, self._phase}:
                self._revoke(lambda item, key=(kind, origin): (item.kind, item.origin) == key)  # type: ignore[misc]

    def _value(self) -> str:
        return f"plaintext-{self._random.getrandbits(64):x}"

    def _add(self, kind: str, **details: Any) -> None:
        self.credentials.append(Credential(kind, self._phase, details))

    def _write(self) -> None:
        path, value = f"team/{self._random.randrange(4)}", self._value()
        secret = self.secrets.setdefault(path, Secret())
        self.api.write(f"secret/data/{path}", data={"value": value}, options={"cas": len(secret.values)})
        secret.values.append(value)
        secret.states.append("live")
        for index in range(len(secret.states) - _VERSIONS_RETAINED):
            secret.states[index] = "destroyed"

    def _change_version(self) -> None:
        path, secret = self._random.choice(sorted(self.secrets.items()))
        if indexes := [index for index, state in enumerate(secret.states) if state != "destroyed"]:
            index = self._random.choice(indexes)
            toggle = ("delete", "deleted") if secret.states[index] == "live" else ("undelete", "live")
            route, secret.states[index] = self._random.choice([toggle, toggle, ("destroy", "destroyed")])
            self.api.write(f"secret/{route}/{path}", versions=[index + 1])

    def _purge(self) -> None:
        path = self._random.choice(sorted(self.secrets))
        self.api.call("DELETE", f"secret/metadata/{path}")
        self.secrets[path] = Secret()

    def _write_flat(self) -> None:
        path = f"a/{self._random.randrange(5)}"
        self.flat[path] = self._value()
        self.api.write(f"flat/{path}", value=self.flat[path])

    def _delete_flat(self) -> None:
        path = self._random.choice(sorted(self.flat))
        self.api.call("DELETE", f"flat/{path}")
        self.flat[path] = None

    def _encrypt(self) -> None:
        key = f"key-{self._random.randrange(self._phase + 1)}"
        if key not in self.key_versions:
            self.api.write(f"transit/keys/{key}", type=self._random.choice(["aes256-gcm96", "chacha20-poly1305"]))
            self.key_versions[key] = 1
        plaintext = base64.b64encode(self._value().encode()).decode()
        ciphertext = self.api.write(f"transit/encrypt/{key}", plaintext=plaintext)["data"]["ciphertext"]
        self._add("ciphertext", key=key, version=self.key_versions[key], plaintext=plaintext, ciphertext=ciphertext)

    def _rotate_key(self) -> None:
        for key in self.key_versions:
            self.api.write(f"transit/keys/{key}/rotate")
            self.key_versions[key] += 1
        self._encrypt()

    def _retire_key_version(self) -> None:
        key = self._random.choice(sorted(self.key_versions))
        oldest = max(1, self.key_versions[key] - 1)
        self.api.write(f"transit/keys/{key}/config", min_decryption_version=oldest)
        for item in self.credentials:
            item.is_revoked |= item.details.get("key") == key and item.details["version"] < oldest

    def _create_token(self) -> None:
        self._add("token", **self.api.write("auth/token/create-orphan", policies=["app"], ttl="1h")["auth"])

    def _create_secret_id(self) -> None:
        self._add("secret ID", **self.api.write("auth/approle/role/app/secret-id")["data"])

    def _issue(self) -> None:
        self._add("certificate", **self.api.write("pki/issue/web", common_name="web.example")["data"])

    def _lease(self) -> None:
        response = self.api.call("GET", "database/creds/app")
        self._add("lease", lease_id=response["lease_id"], **response["data"])

    def _set_user(self) -> None:
        name, password = f"user-{len(self.credentials)}", self._value()
        self.api.write(f"auth/userpass/users/{name}", password=password, token_policies="app")
        self._add("password", name=name, password=password)

    def _rotate_static(self) -> None:
        if self.static_passwords:
            self.api.write("database/rotate-role/static")
            self.static_passwords.append(self.api.read("database/static-creds/static")["password"])

    def _rotate_root(self) -> None:
        self.api.write("database/rotate-root/shop")

    def _rotate_ca(self) -> None:
        if is_oldest(self.api):
            return
        name = f"Root {self._value()}"
        root = self.api.write("pki/root/rotate/internal", common_name=name, key_type="ec", ttl="700h")["data"]
        self.api.write("pki/config/issuers", default=root["issuer_id"])
        self._issue()

    def _renew(self) -> None:
        for item in self.credentials:
            if item.origin == 1 and not item.is_revoked and not item.details.get("is_lost"):
                if item.kind == "token":
                    self.api.write("auth/token/renew", token=item.details["client_token"], increment="5h")
                elif item.kind == "lease":
                    self.api.write("sys/leases/renew", lease_id=item.details["lease_id"], increment="5h")
                elif item.kind == "password":  # Holdfast replaces an imported hash at the first login
                    assert self._works(item)

    def _revoke(self, selects: Callable[[Credential], bool] = lambda item: item.kind != "ciphertext") -> None:
        found = [i for i in self.credentials if selects(i) and not i.is_revoked and not i.details.get("is_lost")]
        if not found:
            return
        item = self._random.choice(found)
        details, item.is_revoked = item.details, True
        match item.kind:
            case "token":
                self.api.write("auth/token/revoke", token=details["client_token"])
            case "secret ID":
                self.api.write("auth/approle/role/app/secret-id/destroy", secret_id=details["secret_id"])
            case "certificate" if is_oldest(self.api):
                self.api.write("pki/revoke", serial_number=details["serial_number"])
            case "certificate":
                self.api.write("pki/revoke", certificate=details["certificate"])
            case "lease":
                self.api.write("sys/leases/revoke", lease_id=details["lease_id"], sync=True)
            case "password" if self._random.random() < 0.5:
                self.api.call("DELETE", f"auth/userpass/users/{details['name']}")
            case "password":
                self.api.write(f"auth/userpass/users/{details['name']}/password", password=self._value())

    def lose(self, *, is_empty: bool) -> list[Credential]:
        """Return the live credentials that a rollback cannot carry, and expect no more of them."""
        kinds = ("token", "lease", "password")
        lost = [i for i in self.credentials if i.kind in kinds and not i.is_revoked and (is_empty or i.origin == 2)]
        for item in lost:
            item.details["is_lost"] = True
        return lost

    def check(self) -> None:
        """Assert that everything acknowledged is there, and that nothing revoked works."""
        for path, secret in self.secrets.items():
            for number, (value, state) in enumerate(zip(secret.values, secret.states, strict=True), 1):
                response = self.api.request("GET", f"secret/data/{path}?version={number}")
                read = response.json()["data"]["data"] if response.ok else None
                assert read == ({"value": value} if state == "live" else None), (path, number, state)
            response = self.api.request("GET", f"secret/metadata/{path}")
            metadata = response.json()["data"] if response.ok else {"current_version": 0, "versions": {}}
            assert metadata["current_version"] == len(secret.values), path
            retained = {int(number) for number, version in metadata["versions"].items() if not version["destroyed"]}
            assert retained == {n for n, state in enumerate(secret.states, 1) if state != "destroyed"}, path
        for path, flat in self.flat.items():
            response = self.api.request("GET", f"flat/{path}")
            assert (response.json()["data"]["value"] if response.ok else None) == flat, path
        for key, version in self.key_versions.items():
            read = self.api.read(f"transit/keys/{key}")
            assert (read["latest_version"], read["exportable"], read["allow_plaintext_backup"]) == (
                version,
                False,
                False,
            )
        for item in self.credentials:
            if not item.details.get("is_lost"):
                assert self._works(item) != item.is_revoked, item
        if self.static_passwords:
            self._check_static_password()

    def _check_static_password(self) -> None:
        *old, current = self.static_passwords
        assert self.api.read("database/static-creds/static")["password"] == current
        assert self._connects("app", current)
        assert not any(self._connects("app", password) for password in old)

    def _works(self, item: Credential) -> bool:
        details, request = item.details, self.api.request
        match item.kind:
            case "ciphertext":
                response = request("POST", f"transit/decrypt/{details['key']}", {"ciphertext": details["ciphertext"]})
                return response.ok and response.json()["data"]["plaintext"] == details["plaintext"]
            case "token":
                return request("GET", "auth/token/lookup-self", token=details["client_token"]).ok
            case "secret ID":
                login = {"role_id": self.role_id, "secret_id": details["secret_id"]}
                return request("POST", "auth/approle/login", login, token="").ok
            case "password":
                login = {"password": details["password"]}
                return request("POST", f"auth/userpass/login/{details['name']}", login, token="").ok
            case "lease":
                is_known = request("POST", "sys/leases/lookup", {"lease_id": details["lease_id"]}).ok
                assert is_known == self._connects(details["username"], details["password"]), item
                return is_known
        return not self._is_on_crl(details)

    def _is_on_crl(self, details: dict[str, Any]) -> bool:
        certificate = x509.load_pem_x509_certificate(details["certificate"].encode())
        issuers = {
            self.api.read(f"pki/issuer/{id_}")["certificate"].strip(): id_ for id_ in self.api.list("pki/issuers")
        }
        issuer = details["issuing_ca"].strip()
        crl = x509.load_der_x509_crl(self.api.request("GET", f"pki/issuer/{issuers[issuer]}/crl/der").content)
        assert crl.is_signature_valid(x509.load_pem_x509_certificate(issuer.encode()).public_key())  # type: ignore[arg-type]
        return crl.get_revoked_certificate_by_serial_number(certificate.serial_number) is not None

    def _connects(self, user: str, password: str) -> bool:
        try:
            return bool(self._database.sql("SELECT 1", user=user, password=password))
        except psycopg.OperationalError:
            return False
