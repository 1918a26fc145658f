"""A PostgreSQL server on loopback, in a temporary folder."""

import contextlib
import os
import pwd
import shutil
import subprocess
import tempfile
import time
from collections.abc import Iterator, Sequence
from pathlib import Path

import psycopg
from support.inputs.database_certificates import Certificates
from support.pytest_plugins.prerequisites import require

from holdfast.benchmarks.processes import family
from holdfast.client.local import free_ports

ADMIN, PASSWORD = "vault-admin", "secure-password"

CREATION = """CREATE ROLE "{{name}}" WITH LOGIN PASSWORD '{{password}}' VALID UNTIL '{{expiration}}';
    GRANT SELECT ON ALL TABLES IN SCHEMA public TO "{{name}}";"""


class Postgres:
    """A PostgreSQL server on loopback. It refuses to run as root, so under root it runs as the user postgres."""

    def __init__(
        self,
        folder: Path,
        address: str,
        port: int,
        *,
        tls: bool,
        encoding: str = "UTF8",
        primary: Postgres | None = None,
    ) -> None:
        self._programs, self._folder = Path(require("initdb")).resolve().parent, folder
        self._user = pwd.getpwnam("postgres").pw_name if os.geteuid() == 0 else None
        self.port, self._address, self._tls = port, address, tls
        (folder / "password").write_text(PASSWORD)
        if self._user:
            shutil.chown(folder, self._user)
        if tls:
            self.certificates = Certificates(folder, self._user)
        if primary is not None:
            source = f"host={primary._address} port={primary.port} user={ADMIN} password={PASSWORD}"
            self._run("pg_basebackup", "-R", "--no-sync", "--checkpoint=fast", "-d", source, "-D", f"{folder}/data")
            return
        self._run(
            "initdb", "--no-sync", "--auth=scram-sha-256", f"--username={ADMIN}", f"--pwfile={folder}/password",
            "--locale=C", f"--encoding={encoding}", f"--pgdata={folder}/data",
        )  # fmt: skip
        if tls:  # the user "client" logs in with its certificate
            rules = folder / "data/pg_hba.conf"
            rules.write_text("hostssl all client samenet cert\n" + rules.read_text())

    @property
    def url(self) -> str:
        """The connection_url."""
        return f"postgresql://{{{{username}}}}:{{{{password}}}}@{self._address}:{self.port}/postgres?sslmode=disable"

    @property
    def config(self) -> dict[str, object]:
        """The parameters of config/<name>."""
        connection = {"plugin_name": "postgresql-database-plugin", "connection_url": self.url}
        return {**connection, "allowed_roles": "*", "username": ADMIN, "password": PASSWORD}

    def start(self) -> None:
        options = f"-p {self.port} -c listen_addresses={self._address} -c unix_socket_directories= -c fsync=off"
        options += " -c max_prepared_transactions=2 -c wal_retrieve_retry_interval=100ms -c wal_keep_size=64MB"
        if self._tls:
            options += (
                " -c ssl=on -c ssl_ca_file=../ca.crt -c ssl_cert_file=../server.crt -c ssl_key_file=../server.key"
            )
        self._run("pg_ctl", "start", "-w", "-D", f"{self._folder}/data", "-l", f"{self._folder}/log", "-o", options)

    def stop(self) -> None:
        self._run("pg_ctl", "stop", "-w", "-m", "immediate", "-D", f"{self._folder}/data")

    @contextlib.contextmanager
    def lagging_behind(self, primary: Postgres) -> Iterator[None]:
        """Let this standby catch up, then apply none of the changes that the block makes."""
        ((position,),) = primary.sql("SELECT pg_current_wal_flush_lsn()")
        self._wait_for(f"pg_last_wal_replay_lsn() >= '{position}'")
        self.sql("SELECT pg_wal_replay_pause()")
        self._wait_for("pg_get_wal_replay_pause_state() = 'paused'")
        try:
            yield
        finally:
            self.sql("SELECT pg_wal_replay_resume()")

    def _wait_for(self, condition: str) -> None:
        deadline = time.monotonic() + 60
        while self.sql(f"SELECT {condition}") != [(True,)]:
            assert time.monotonic() < deadline, condition
            time.sleep(0.05)

    def use_md5(self) -> None:
        """Store new passwords as MD5 hashes, for a client without SCRAM."""
        self.sql("ALTER SYSTEM SET password_encryption = md5")
        rules = self._folder / "data/pg_hba.conf"
        rules.write_text(rules.read_text().replace("scram-sha-256", "md5"))
        self.stop()
        self.start()

    def cpu_s(self) -> float:
        """Return the server's CPU time in seconds, including closed sessions."""
        pid = int((self._folder / "data/postmaster.pid").read_text().split()[0])
        ticks = 0
        for process in family([pid]):
            with contextlib.suppress(OSError):  # it has ended meanwhile
                own = Path(f"/proc/{process}/stat").read_text().rpartition(")")[2].split()
                ticks += sum(map(int, own[11:15]))
        return ticks / os.sysconf("SC_CLK_TCK")

    def connect(self, user: str = ADMIN, password: str = PASSWORD, database: str = "postgres") -> psycopg.Connection:
        """Open a session without TLS. Raises OperationalError if the user may not log in."""
        return psycopg.connect(
            host=self._address, port=self.port, dbname=database, user=user, password=password, sslmode="disable",
            autocommit=True, client_encoding="UTF8",
        )  # fmt: skip

    def sql(self, text: str, *, user: str = ADMIN, password: str = PASSWORD) -> Sequence[tuple[object, ...]]:
        """Run SQL as a user and return the result. Raises OperationalError if the user may not log in."""
        with self.connect(user, password) as connection:
            cursor = connection.execute(text.encode())
            return cursor.fetchall() if cursor.description else ()

    def users(self) -> set[str]:
        """Return the users that the engine created."""
        return {str(name) for (name,) in self.sql("SELECT rolname FROM pg_roles WHERE rolname LIKE 'v-%'")}

    def log(self) -> str:
        return (self._folder / "log").read_text()

    def _run(self, program: str, *arguments: str) -> None:
        command = [str(self._programs / program), *arguments]
        if self._user:
            # With `user=`, subprocess forks, and gRPC's fork handlers can crash the child before it runs the program.
            command = [require("setpriv"), f"--reuid={self._user}", *command]
        done = subprocess.run(command, cwd="/", capture_output=True, text=True, stdin=subprocess.DEVNULL)
        assert done.returncode == 0, done.stderr


@contextlib.contextmanager
def postgres(
    address: str = "127.0.0.1",
    port: int = 0,
    *,
    tls: bool = False,
    encoding: str = "UTF8",
    primary: Postgres | None = None,
) -> Iterator[Postgres]:
    """Run a server, and remove it afterwards. port: 0 for any free port. primary: be its standby."""
    folder = Path(tempfile.mkdtemp(prefix="holdfast-postgres-"))
    try:
        server = Postgres(folder, address, port or free_ports(1)[0], tls=tls, encoding=encoding, primary=primary)
        server.start()
        try:
            yield server
        finally:
            if (folder / "data" / "postmaster.pid").exists():
                server.stop()
    finally:
        shutil.rmtree(folder)
