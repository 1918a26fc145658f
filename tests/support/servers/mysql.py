"""A MySQL or MariaDB server with TLS on loopback, in a temporary folder."""

import getpass
import shutil
import subprocess
import tempfile
import time
from collections.abc import Iterator, Sequence
from contextlib import closing, contextmanager
from pathlib import Path
from typing import Any, Literal

import pymysql
from support.inputs.database_certificates import Certificates
from support.pytest_plugins.prerequisites import require

from holdfast.client.local import free_ports

ADMIN, PASSWORD = "vault-admin", "secure-password"

CREATION = "CREATE USER '{{name}}'@'%' IDENTIFIED BY '{{password}}'; GRANT SELECT ON shop.* TO '{{name}}'@'%';"

Product = Literal["mysql", "mariadb"]


class MysqlServer:
    """A running server with the table shop.things and an administrator that has all privileges."""

    def __init__(self, folder: Path, product: Product) -> None:
        program = require("mariadbd" if product == "mariadb" else "mysql-server")
        self.product, self.certificates = product, Certificates(folder, None)
        [self.port] = free_ports(1)
        options = [
            "--no-defaults", f"--user={getpass.getuser()}", f"--datadir={folder}/data", "--performance-schema=0",
            f"--ssl-ca={folder}/ca.crt", f"--ssl-cert={folder}/server.crt", f"--ssl-key={folder}/server.key",
            "--innodb-flush-method=fsync", "--skip-innodb-doublewrite", "--skip-log-bin", "--skip-name-resolve",
        ]  # fmt: skip
        initialize = (
            ["mariadb-install-db", *options[:3], "--auth-root-authentication-method=normal", "--skip-test-db"]
            if product == "mariadb"
            else [program, *options, "--initialize-insecure"]
        )
        subprocess.run(initialize, cwd="/", check=True, capture_output=True)
        (folder / "start.sql").write_text(
            "CREATE DATABASE shop;\nCREATE TABLE shop.things (name text);\nINSERT INTO shop.things VALUES ('one');\n"
            f"CREATE USER '{ADMIN}'@'%' IDENTIFIED BY '{PASSWORD}';\n"
            f"GRANT ALL ON *.* TO '{ADMIN}'@'%' WITH GRANT OPTION;\n"
        )
        listen = [f"--port={self.port}", "--bind-address=127.0.0.1", f"--socket={folder}/socket", "--loose-mysqlx=0"]
        with (folder / "log").open("wb") as log:
            self._process = subprocess.Popen(
                [program, *options, *listen, f"--init-file={folder}/start.sql"], cwd="/", stdout=log, stderr=log
            )
        self._log = folder / "log"

    def wait_until_ready(self) -> None:
        deadline = time.monotonic() + 120
        while "ready for connections" not in (log := self._log.read_text()):
            assert self._process.poll() is None, log
            assert time.monotonic() < deadline, log
            time.sleep(0.05)

    @property
    def url(self) -> str:
        """The connection_url, without options."""
        return f"{{{{username}}}}:{{{{password}}}}@tcp(127.0.0.1:{self.port})/"

    @property
    def config(self) -> dict[str, object]:
        """The parameters of config/<name>."""
        connection = {"plugin_name": "mysql-database-plugin", "connection_url": self.url}
        return {**connection, "allowed_roles": "*", "username": ADMIN, "password": PASSWORD}

    def stop(self) -> None:
        self._process.kill()
        self._process.wait()

    def connect(self, user: str = ADMIN, password: str = PASSWORD, *, tls: bool = False, **more: Any) -> Any:
        """Open a session. Raises OperationalError if the user may not log in."""
        login = {"host": "127.0.0.1", "port": self.port, "user": user, "password": password}
        return pymysql.connect(**login, autocommit=True, ssl_disabled=not tls, **more)

    def sql(
        self, text: str, *, user: str = ADMIN, password: str = PASSWORD, tls: bool = False
    ) -> Sequence[tuple[object, ...]]:
        """Run statements in a new session and return the rows of the first."""
        connection = self.connect(user, password, tls=tls, client_flag=pymysql.constants.CLIENT.MULTI_STATEMENTS)
        with closing(connection), connection.cursor() as cursor:
            cursor.execute(text)
            return list(cursor.fetchall())

    def users(self) -> set[str]:
        """Return the names of the dynamic users."""
        return {str(name) for (name,) in self.sql("SELECT user FROM mysql.user WHERE user LIKE 'v-%'")}


@contextmanager
def mysql_server(product: Product) -> Iterator[MysqlServer]:
    """Run a server, and remove it afterwards."""
    folder = Path(tempfile.mkdtemp(prefix=f"holdfast-{product}-"))
    try:
        server = MysqlServer(folder, product)
        try:
            server.wait_until_ready()
            yield server
        finally:
            server.stop()
    finally:
        shutil.rmtree(folder)
