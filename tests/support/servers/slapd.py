"""A real directory server (OpenLDAP) on loopback, with two users and two groups."""

import socket
import subprocess
import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path

from support.pytest_plugins.prerequisites import require

from holdfast.client.local import free_ports

BASE = "dc=example,dc=com"
SEARCHER = f"cn=searcher,{BASE}"
MANAGER = f"cn=manager,{BASE}"
PASSWORDS = {
    "ada": "correct horse", "bob": "battery (*) staple", "searcher": "who may look", "manager": "who may write",
}  # fmt: skip
SCHEMA = Path("/etc/ldap/schema")


@dataclass(frozen=True)
class Slapd:
    """plain: the endpoint without TLS, which supports StartTLS. certificate: the trust anchor, in PEM."""

    plain: str
    secure: str
    certificate: str


def _entries() -> str:
    people = "".join(
        f"dn: uid={name},ou=people,{BASE}\nobjectClass: inetOrgPerson\nuid: {name}\ncn: {name.title()}\nsn: {name}\n"
        f"userPassword: {PASSWORDS[name]}\n\n"
        for name in ("ada", "bob")
    )
    groups = "".join(
        f"dn: cn={group},ou=groups,{BASE}\nobjectClass: groupOfNames\ncn: {group}\n"
        + "".join(f"member: uid={name},ou=people,{BASE}\n" for name in members)
        + "\n"
        for group, members in (("Ops", ["ada"]), ("dev", ["ada", "bob"]), ("..", ["ada"]))
    )
    units = "".join(
        f"dn: ou={unit},{BASE}\nobjectClass: organizationalUnit\nou: {unit}\n\n" for unit in ("people", "groups")
    )
    top = f"dn: {BASE}\nobjectClass: dcObject\nobjectClass: organization\ndc: example\no: Example\n\n"
    others = "".join(
        f"dn: cn={name},{BASE}\nobjectClass: person\ncn: {name}\nsn: {name}\nuserPassword: {PASSWORDS[name]}\n\n"
        for name in ("searcher", "manager")
    )
    return top + others + units + people + groups


def self_signed(folder: Path, name: str) -> tuple[Path, Path]:
    """Write a certificate with one subject alternative name, and its key."""
    certificate, key = folder / "server.crt", folder / "server.key"
    subprocess.run(
        ["openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-days", "2",
         "-subj", "/CN=directory", "-addext", f"subjectAltName={name}", "-keyout", key, "-out", certificate],
        check=True, capture_output=True,
    )  # fmt: skip
    return certificate, key


def _create_database(program: str, folder: Path, settings: str, access: str, name: str, first_rules: str) -> None:
    certificate, key = self_signed(folder, name)
    (folder / "data").mkdir()
    schemas = "\n".join(f"include {SCHEMA}/{name}.schema" for name in ("core", "cosine", "inetorgperson"))
    (folder / "slapd.conf").write_text(f"""{schemas}
modulepath /usr/lib/ldap
moduleload back_mdb
pidfile {folder}/pid
TLSCertificateFile {certificate}
TLSCertificateKeyFile {key}
{settings}
database mdb
suffix "{BASE}"
directory {folder}/data
{first_rules}
access to attrs=userPassword by dn.subtree="{MANAGER}" write by self write by anonymous auth by * none
access to * by dn.subtree="{MANAGER}" write by dn.exact="{SEARCHER}" read by self read by * {access}
""")
    subprocess.run(
        [program, "-T", "add", "-f", folder / "slapd.conf"],
        input=_entries(),
        text=True,
        check=True,
        capture_output=True,
    )


@contextmanager
def slapd(
    folder: Path,
    settings: str = "",
    ports: Sequence[int] = (),
    *,
    access: str = "none",
    name: str = "IP:127.0.0.1",
    first_rules: str = "",
) -> Iterator[Slapd]:
    """Run a server until the block ends, with the data of an earlier run.

    settings: global lines for slapd.conf. access: what anybody may do with other entries, such as "read".
    name: the certificate's subject alternative name. first_rules: access rules that precede the others.
    """
    program = require("slapd")
    if not (folder / "slapd.conf").exists():
        _create_database(program, folder, settings, access, name, first_rules)
    ports = ports or free_ports(2)
    plain, secure = (f"{kind}://127.0.0.1:{port}" for kind, port in zip(("ldap", "ldaps"), ports, strict=True))
    server = subprocess.Popen(
        [program, "-d", "0", "-f", folder / "slapd.conf", "-h", f"{plain} {secure}"], stderr=subprocess.DEVNULL
    )
    try:
        end = time.monotonic() + 30
        for port in ports:
            while True:
                with suppress(OSError), socket.create_connection(("127.0.0.1", port)):
                    break
                assert server.poll() is None, "slapd ended"
                assert time.monotonic() < end, "slapd does not answer"
                time.sleep(0.05)
        yield Slapd(plain, secure, (folder / "server.crt").read_text())
    finally:
        server.kill()
        server.wait()
