"""A MariaDB server on loopback in a folder of its own. Its tests fail where it is missing."""

from __future__ import annotations

import os
import pwd
import shutil
import subprocess
import tempfile
import time
from collections.abc import Iterator, Sequence
from contextlib import closing, contextmanager
from pathlib import Path

import pymysql
from support.prerequisites import require

from holdfast.client.local import free_ports

ADMIN, PASSWORD = "vault-admin", "secure-password"

Rows = Sequence[tuple[object, ...]]

CREATION = "CREATE USER '{{name}}'@'%' IDENTIFIED BY '{{password}}'; GRANT SELECT ON shop.* TO '{{name}}'@'%';"


class MariaDb:
    """See the module. It runs as the user mysql where the tests run as root, which it refuses."""

    def __init__(self, folder: Path) -> None:
        program = require("mariadbd")
        self._folder, self._user = folder, pwd.getpwnam("mysql").pw_name if os.geteuid() == 0 else None
        [self.port] = free_ports(1)
        if self._user:
            shutil.chown(folder, self._user)
        subprocess.run(
            ["openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:prime256v1", "-nodes", "-days",
             "2", "-subj", "/CN=localhost", "-keyout", f"{folder}/key", "-out", f"{folder}/certificate"],
            user=self._user, check=True, capture_output=True,
        )  # fmt: skip
        where = ["--no-defaults", f"--datadir={folder}/data"]
        subprocess.run(
            ["mariadb-install-db", *where, "--auth-root-authentication-method=normal", "--skip-test-db"],
            user=self._user, cwd="/", check=True, capture_output=True,
        )  # fmt: skip
        (folder / "start.sql").write_text(
            "CREATE DATABASE shop;\nCREATE TABLE shop.things (name text);\nINSERT INTO shop.things VALUES ('one');\n"
            f"CREATE USER '{ADMIN}'@'%' IDENTIFIED BY '{PASSWORD}';\n"
            f"GRANT ALL ON *.* TO '{ADMIN}'@'%' WITH GRANT OPTION;\n"
        )
        tls = [f"--ssl-cert={folder}/certificate", f"--ssl-key={folder}/key"]
        listens = [
            f"--port={self.port}",
            "--bind-address=127.0.0.1",
            f"--socket={folder}/socket",
            "--skip-name-resolve",
        ]
        with (folder / "log").open("wb") as log:
            self._process = subprocess.Popen(
                [program, *where, *tls, *listens, f"--init-file={folder}/start.sql", "--innodb-flush-method=fsync"],
                user=self._user, cwd="/", stdout=log, stderr=log,
            )  # fmt: skip
        end = time.monotonic() + 60
        while "ready for connections" not in (told := (folder / "log").read_text()):
            assert self._process.poll() is None, told
            assert time.monotonic() < end, told
            time.sleep(0.05)

    @property
    def config(self) -> dict[str, object]:
        """What is written to config/<name>."""
        return {
            "plugin_name": "mysql-database-plugin",
            "connection_url": f"{{{{username}}}}:{{{{password}}}}@tcp(127.0.0.1:{self.port})/",
            "allowed_roles": "*",
            "username": ADMIN,
            "password": PASSWORD,
        }

    def stop(self) -> None:
        self._process.kill()
        self._process.wait()

    def sql(
        self, text: str, *, user: str = ADMIN, password: str = PASSWORD, tls: bool = False
    ) -> Sequence[tuple[object, ...]]:
        """What a user gets. Raises OperationalError for one who may not log in."""
        connection = pymysql.connect(
            host="127.0.0.1", port=self.port, user=user, password=password, autocommit=True, ssl_disabled=not tls
        )
        with closing(connection), connection.cursor() as cursor:
            cursor.execute(text)
            return cursor.fetchall()

    def users(self) -> set[str]:
        """Those that the engine made."""
        return {str(name) for (name,) in self.sql("SELECT user FROM mysql.user WHERE user LIKE 'v-%'")}


@contextmanager
def mariadb() -> Iterator[MariaDb]:
    """A server that runs, and is gone at the end."""
    folder = Path(tempfile.mkdtemp(prefix="holdfast-mariadb-"))
    try:
        server = MariaDb(folder)
        try:
            yield server
        finally:
            server.stop()
    finally:
        shutil.rmtree(folder)
