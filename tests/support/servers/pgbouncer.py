"""PgBouncer on loopback, in front of a PostgreSQL server."""

import contextlib
import os
import shutil
import socket
import subprocess
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path

from support.pytest_plugins.prerequisites import require
from support.servers.postgres import ADMIN, PASSWORD, Postgres

from holdfast.client.local import free_ports

_SETTINGS = """[databases]
postgres = host=127.0.0.1 port={server_port} auth_user={admin}
[pgbouncer]
listen_addr = 127.0.0.1
listen_port = {port}
unix_socket_dir =
auth_type = scram-sha-256
auth_file = users.txt
pool_mode = {mode}
server_login_retry = 0
"""


@contextlib.contextmanager
def pgbouncer(server: Postgres, mode: str) -> Iterator[int]:
    """Run a pooler that looks up passwords at the server, and yield its port. mode: session or transaction."""
    (port,) = free_ports(1)
    command = [require("pgbouncer"), "--quiet", "pgbouncer.ini"]
    with tempfile.TemporaryDirectory(prefix="holdfast-pgbouncer-") as folder:
        settings = _SETTINGS.format(server_port=server.port, admin=ADMIN, port=port, mode=mode)
        Path(folder, "pgbouncer.ini").write_text(settings)
        Path(folder, "users.txt").write_text(f'"{ADMIN}" "{PASSWORD}"\n')
        if os.geteuid() == 0:  # it does not run as root
            shutil.chown(folder, "postgres")
            command.append("--user=postgres")
        with subprocess.Popen(command, cwd=folder) as process:
            try:
                while not _is_listening(port):
                    assert process.poll() is None, "PgBouncer ended"
                    time.sleep(0.02)
                yield port
            finally:
                process.kill()


def _is_listening(port: int) -> bool:
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) == 0
