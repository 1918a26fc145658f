"""PostgreSQL, Valkey and OpenLDAP behind one interface. A server keeps its port and its users when it is killed."""

import tempfile
from abc import ABC, abstractmethod
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Any

import ldap3
import psycopg
from support.samples import ldap as ldap_samples
from support.servers.nosql import valkey_server
from support.servers.postgres import Postgres, postgres
from support.servers.slapd import BASE, MANAGER, PASSWORDS, slapd

from holdfast.client.local import free_ports

INITIAL_PASSWORD = "initial-password"

ENCODINGS = ("UTF8", "SQL_ASCII", "LATIN1", "EUC_JP", "WIN1251", "EUC_TW", "KOI8R")
"""Python has no codec for EUC_TW. Their number is prime, so that each meets every kind of seed."""

_PEOPLE = f"ou=people,{BASE}"


class Server(ABC):
    """An external system, and the paths and parameters of its secrets engine."""

    name: str
    engine = "database"
    connection_path = "config/main"
    rotate_root_path = "rotate-root/main"
    role_path = "roles/app"
    static_role_path = "static-roles/app"
    static_credentials_path = "static-creds/app"

    def __init__(self) -> None:
        self.is_up = False
        self._process = ExitStack()

    def start(self) -> None:
        self._start()
        self.is_up = True

    def kill(self) -> None:
        self._process.close()
        self.is_up = False

    def static_role(self, username: str) -> dict[str, Any]:
        return {"db_name": "main", "username": username}

    @abstractmethod
    def _start(self) -> None: ...

    @abstractmethod
    def connection(self, admin: str, username_template: str) -> dict[str, Any]: ...

    @abstractmethod
    def role(self, username_template: str) -> dict[str, Any]: ...

    @abstractmethod
    def add_user(self, name: str) -> None:
        """Create a user with INITIAL_PASSWORD. If its name begins with `admin`, it may manage the others."""

    @abstractmethod
    def set_password(self, name: str, password: str) -> None:
        """Reset a password, as an administrator would."""

    @abstractmethod
    def logs_in(self, name: str, password: str) -> bool:
        """Return whether the server accepts a password. Any other failure raises an error."""

    @abstractmethod
    def users(self) -> list[str]: ...


class PostgresServer(Server):
    name = "PostgreSQL"

    def __init__(self, server: Postgres) -> None:
        super().__init__()
        self._server = server
        server.stop()

    def _start(self) -> None:
        self._server.start()
        self._process.callback(self._server.stop)

    def connection(self, admin: str, username_template: str) -> dict[str, Any]:
        login = {"username": admin, "password": INITIAL_PASSWORD}
        return self._server.config | login | {"username_template": username_template}

    def role(self, username_template: str) -> dict[str, Any]:
        """There is no VALID UNTIL, because the server's clock is not virtual. Only a revocation ends a user."""
        return {
            "db_name": "main",
            "creation_statements": ["""CREATE ROLE "{{name}}" LOGIN PASSWORD '{{password}}'"""],
            "renew_statements": ["""COMMENT ON ROLE "{{name}}" IS '{{expiration}}'"""],
        }

    def add_user(self, name: str) -> None:
        privilege = "SUPERUSER" if name.startswith("admin") else ""
        self._server.sql(f"""CREATE ROLE "{name}" LOGIN {privilege} PASSWORD '{INITIAL_PASSWORD}'""")

    def set_password(self, name: str, password: str) -> None:
        self._server.sql(f"""ALTER ROLE "{name}" PASSWORD '{password}'""")

    def count_rejections(self, name: str) -> int:
        return self._server.log().count(f'password authentication failed for user "{name}"')

    def logs_in(self, name: str, password: str) -> bool:
        try:
            self._server.connect(name, password).close()
        except psycopg.OperationalError as error:
            if "password authentication failed" in str(error) or "not permitted to log in" in str(error):
                return False
            raise
        return True

    def users(self) -> list[str]:
        return sorted(self._server.users())


class ValkeyServer(Server):
    name = "Valkey"

    def __init__(self, directory: Path) -> None:
        super().__init__()
        self._acl_file = directory / "users.acl"
        self._ports = free_ports(2)

    def _start(self) -> None:
        self._server = self._process.enter_context(valkey_server(self._acl_file, self._ports))

    def connection(self, admin: str, username_template: str) -> dict[str, Any]:
        login = {"username": admin, "password": INITIAL_PASSWORD}
        return self._server.config | login | {"username_template": username_template}

    def role(self, username_template: str) -> dict[str, Any]:
        return {"db_name": "main", "creation_statements": [self._server.creation]}

    def add_user(self, name: str) -> None:
        privilege = "+@all" if name.startswith("admin") else "+@read"
        self._server.admin.execute_command("ACL", "SETUSER", name, "on", f">{INITIAL_PASSWORD}", privilege)
        self._server.admin.acl_save()

    def set_password(self, name: str, password: str) -> None:
        self._server.admin.execute_command("ACL", "SETUSER", name, "resetpass", f">{password}")
        self._server.admin.acl_save()

    def logs_in(self, name: str, password: str) -> bool:
        return self._server.logs_in(name, password)

    def users(self) -> list[str]:
        return sorted(self._server.admin.acl_users())


class LdapServer(Server):
    name = "LDAP"
    engine = "ldap"
    connection_path = "config"
    rotate_root_path = "rotate-root"
    role_path = "role/app"
    static_role_path = "static-role/app"
    static_credentials_path = "static-cred/app"

    def __init__(self, directory: Path) -> None:
        super().__init__()
        self._directory = directory
        self._ports = free_ports(2)

    def _start(self) -> None:
        self._url = self._process.enter_context(slapd(self._directory, ports=self._ports)).plain

    def connection(self, admin: str, username_template: str) -> dict[str, Any]:
        login = {"binddn": _dn(admin), "bindpass": INITIAL_PASSWORD}
        return login | {"url": self._url, "userdn": _PEOPLE, "userattr": "uid"}

    def role(self, username_template: str) -> dict[str, Any]:
        statements = {"creation_ldif": ldap_samples.CREATION, "deletion_ldif": ldap_samples.DELETION}
        return statements | {"username_template": username_template}

    def static_role(self, username: str) -> dict[str, Any]:
        return {"username": username}

    def add_user(self, name: str) -> None:
        with self._bind(MANAGER, PASSWORDS["manager"]) as connection:
            connection.add(_dn(name), "inetOrgPerson", {"cn": name, "sn": name, "userPassword": INITIAL_PASSWORD})

    def set_password(self, name: str, password: str) -> None:
        with self._bind(MANAGER, PASSWORDS["manager"]) as connection:
            connection.modify(_dn(name), {"userPassword": [(ldap3.MODIFY_REPLACE, [password])]})

    def logs_in(self, name: str, password: str) -> bool:
        try:
            with self._bind(_dn(name), password):
                return True
        except ldap3.core.exceptions.LDAPInvalidCredentialsResult:
            return False

    def users(self) -> list[str]:
        with self._bind(MANAGER, PASSWORDS["manager"]) as connection:
            connection.search(_PEOPLE, "(uid=*)", attributes=["uid"])
            return sorted(entry["attributes"]["uid"][0] for entry in connection.response)

    @contextmanager
    def _bind(self, dn: str, password: str) -> Iterator[ldap3.Connection]:
        connection = ldap3.Connection(ldap3.Server(self._url, get_info=ldap3.NONE), dn, password, raise_exceptions=True)
        try:
            connection.bind()
            yield connection
        finally:
            connection.unbind()


def _dn(name: str) -> str:
    return f"uid={name},{MANAGER if name.startswith('admin') else _PEOPLE}"


@contextmanager
def running_servers(encoding: str) -> Iterator[list[Server]]:
    """Run a new server of each kind. encoding: that of PostgreSQL's databases."""
    with ExitStack() as stack:
        directory = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="holdfast-servers-")))
        servers = [
            PostgresServer(stack.enter_context(postgres(encoding=encoding))),
            ValkeyServer(directory),
            LdapServer(directory),
        ]
        for server in servers:
            stack.callback(server.kill)
            server.start()
        yield servers
