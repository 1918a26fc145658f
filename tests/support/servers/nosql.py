"""MongoDB and Valkey servers on loopback, with and without TLS, behind one interface."""

import secrets
import subprocess
import tempfile
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import pymongo
import redis
from support.inputs.database_certificates import Certificates
from support.processes.running import eventually
from support.pytest_plugins.prerequisites import require

from holdfast.client.local import free_ports

ADMIN, PASSWORD = "test-admin", "secure-password"


class Mongodb:
    """A replica set of one server."""

    creation = '{"db": "admin", "roles": [{"role": "read", "db": "shop"}]}'

    def __init__(self, port: int, certificates: Certificates) -> None:
        self.port, self.certificates = port, certificates
        self.url = f"mongodb://{{{{username}}}}:{{{{password}}}}@127.0.0.1:{port}"
        self.admin = self.connect(ADMIN, PASSWORD)
        self.config: dict[str, Any] = {"plugin_name": "mongodb-database-plugin", "connection_url": f"{self.url}/admin"}
        self.config |= {"username": ADMIN, "password": PASSWORD, "allowed_roles": "*"}

    def tls(self, ca: str = "ca.crt") -> dict[str, Any]:
        """Return the parameters that enable TLS."""
        return {"tls_ca": self.certificates.read(ca)}

    def connect(self, name: str | None, password: str | None, database: str = "admin") -> Any:
        login: dict[str, Any] = {"username": name, "password": password, "authSource": database}
        return pymongo.MongoClient("127.0.0.1", self.port, directConnection=True, retryReads=False, **login)

    def logs_in(self, name: str, password: str, database: str = "admin") -> bool:
        with self.connect(name, password, database) as client:
            try:
                return bool(client.admin.command("ping"))
            except pymongo.errors.OperationFailure:
                return False

    def add_user(self, password: str = PASSWORD, database: str = "admin") -> str:
        """Create a user who can only manage users, and return its name."""
        name, roles = f"user-{secrets.token_hex(4)}", [{"role": "userAdminAnyDatabase", "db": "admin"}]
        self.admin[database].command("createUser", name, pwd=password, roles=roles)
        return name

    def privileges(self, name: str) -> Any:
        """Describe a user without its password. Return None if it does not exist."""
        user = self.admin.admin.system.users.find_one({"user": name})
        return user and (user["db"], {(role["db"], role["role"]) for role in user["roles"]}, set(user["credentials"]))


class Valkey:
    """A server with the methods of `Mongodb`."""

    creation = '["~shop:*", "+@read"]'

    def __init__(self, port: int, tls_port: int, certificates: Certificates) -> None:
        self.port, self.tls_port, self.certificates = port, tls_port, certificates
        self.admin = self.connect(ADMIN, PASSWORD)
        self.config: dict[str, Any] = {"plugin_name": "redis-database-plugin", "host": "127.0.0.1", "port": port}
        self.config |= {"username": ADMIN, "password": PASSWORD, "allowed_roles": "*"}

    def tls(self, ca: str = "ca.crt") -> dict[str, Any]:
        return {"tls": True, "port": self.tls_port, "ca_cert": self.certificates.read(ca)}

    def connect(self, name: str, password: str) -> Any:
        return redis.Redis("127.0.0.1", self.port, username=name, password=password, protocol=2, retry=None)

    def logs_in(self, name: str, password: str) -> bool:
        with self.connect(name, password) as client:
            try:
                return bool(client.auth(password, name))
            except redis.AuthenticationError:
                return False

    def add_user(self, password: str = PASSWORD) -> str:
        name, rules = f"user-{secrets.token_hex(4)}", ("+acl|setuser", "+acl|getuser", "+acl|deluser")
        self.admin.execute_command("ACL", "SETUSER", name, "on", f">{password}", *rules)
        return name

    def privileges(self, name: str) -> Any:
        for _, user, *rules in map(str.split, self.admin.acl_list()):
            if user == name:
                return ["#" if rule.startswith("#") else rule for rule in rules]
        return None


@contextmanager
def mongodb_server() -> Iterator[Mongodb]:
    """Run a server, and remove it afterwards."""
    program, [port] = require("mongodb"), free_ports(1)
    with tempfile.TemporaryDirectory(prefix="holdfast-mongodb-") as name:
        folder = Path(name)
        certificates = Certificates(folder, None)
        (folder / "server.pem").write_text(certificates.read("server.crt", "server.key"))
        (folder / "key").write_text(secrets.token_hex())
        (folder / "key").chmod(0o600)
        options = f"""
            --port {port} --bind_ip 127.0.0.1 --nounixsocket --dbpath . --wiredTigerCacheSizeGB 0.25 --replSet test
            --oplogSize 16 --keyFile key --tlsMode allowTLS --tlsCertificateKeyFile server.pem --tlsCAFile ca.crt
            --tlsAllowConnectionsWithoutCertificates --setParameter scramSHA256IterationCount=5000
            --setParameter scramIterationCount=5000 --setParameter enforceUserClusterSeparation=false
        """
        with _running([program, *options.split()], folder, "Waiting for connections"):
            server = Mongodb(port, certificates)
            with server.admin, server.connect(None, None) as local:
                members = [{"_id": 0, "host": f"127.0.0.1:{port}"}]
                local.admin.command("replSetInitiate", {"_id": "test", "members": members})
                eventually(lambda: local.admin.command("hello")["isWritablePrimary"], "MongoDB has a primary")
                local.admin.command("createUser", ADMIN, pwd=PASSWORD, roles=["root"])
                yield server


@contextmanager
def valkey_server(acl_file: Path | None = None, ports: Sequence[int] = ()) -> Iterator[Valkey]:
    """Run a server, and remove it afterwards."""
    program, (port, tls_port) = require("valkey"), ports or free_ports(2)
    with tempfile.TemporaryDirectory(prefix="holdfast-valkey-") as name:
        server = Valkey(port, tls_port, Certificates(Path(name), None))
        options = f"""
            --bind 127.0.0.1 --port {port} --tls-port {tls_port} --tls-cert-file server.crt --tls-key-file server.key
            --tls-ca-cert-file ca.crt --tls-auth-clients optional
        """
        users = ["user default off", f"user {ADMIN} on >{PASSWORD} ~* +@all"]
        if acl_file is not None and not acl_file.exists():
            acl_file.write_text("\n".join(users))
        options += f"--aclfile {acl_file}" if acl_file else " ".join(f"--{user}" for user in users)
        with _running([program, *options.split()], Path(name), "Ready to accept connections"), server.admin:
            yield server


@contextmanager
def _running(command: list[str], folder: Path, ready: str) -> Iterator[None]:
    log = folder / "log"
    with log.open("wb") as output, subprocess.Popen(command, cwd=folder, stdout=output, stderr=output) as process:
        try:
            eventually(lambda: ready in log.read_text() or process.poll() is not None, "the server has started", 120)
            assert process.poll() is None, log.read_text()[-3000:]
            yield
        finally:
            process.kill()
