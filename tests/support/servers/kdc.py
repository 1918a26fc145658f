"""A real MIT Kerberos KDC on loopback, with one user and one service."""

import os
import subprocess
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

from support.pytest_plugins.prerequisites import require

from holdfast.client.local import free_ports

SERVICE = "HTTP/localhost"
PASSWORD = "correct horse"


@dataclass(frozen=True)
class Kerberos:
    """environment: for client programs. keytab: has the service's key. settings: krb5.conf."""

    environment: Mapping[str, str]
    keytab: bytes
    settings: Path

    def run(self, command: str, stdin: str = "") -> str:
        """Run a Kerberos program."""
        name, *words = command.split()
        program = require(name)
        ended = subprocess.run(
            [program, *words],
            env={**os.environ, **self.environment},
            input=stdin,
            capture_output=True,
            text=True,
            timeout=60,
            check=False,
        )
        assert ended.returncode == 0, (command, ended.stderr)
        return ended.stdout

    def kinit(self, principal: str = "ada", password: str = PASSWORD) -> None:
        """Obtain a user's ticket-granting ticket."""
        self.run(f"kinit {principal}", stdin=f"{password}\n")


@contextmanager
def kerberos(folder: Path) -> Iterator[Kerberos]:
    """Run a KDC until the block ends."""
    (port,) = free_ports(1)
    settings = folder / "krb5.conf"
    settings.write_text(f"""[libdefaults]
 default_realm = EXAMPLE.COM
 dns_lookup_kdc = false
 dns_lookup_realm = false
 dns_canonicalize_hostname = false
 rdns = false
 udp_preference_limit = 1
[realms]
 EXAMPLE.COM = {{
  kdc = 127.0.0.1:{port}
 }}
""")
    (folder / "kdc.conf").write_text(f"""[kdcdefaults]
 kdc_listen = 127.0.0.1:{port}
 kdc_tcp_listen = 127.0.0.1:{port}
[realms]
 EXAMPLE.COM = {{
  database_name = {folder}/database
  key_stash_file = {folder}/stash
  acl_file = {folder}/acl
 }}
""")
    environment = {
        "KRB5_CONFIG": str(settings),
        "KRB5_KDC_PROFILE": str(folder / "kdc.conf"),
        "KRB5CCNAME": f"FILE:{folder}/tickets",
    }
    found = Kerberos(environment, b"", settings)
    found.run("kdb5_util create -s -P master -r EXAMPLE.COM")
    for person in ("ada", "ada/admin"):
        found.run("kadmin.local", stdin=f'addprinc -pw "{PASSWORD}" {person}\n')
    found.run("kadmin.local", stdin=f"addprinc -randkey {SERVICE}\nktadd -k {folder}/keytab {SERVICE}\n")
    with subprocess.Popen(
        [require("krb5kdc"), "-n"], env={**os.environ, **environment}, stderr=subprocess.PIPE
    ) as process:
        try:
            assert process.stderr is not None
            assert any(b"starting" in line for line in process.stderr), "krb5kdc ended"
            yield Kerberos(environment, (folder / "keytab").read_bytes(), settings)
        finally:
            process.terminate()
