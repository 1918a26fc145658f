"""`holdfast ssh` against a real sshd that trusts only the CA."""

import getpass
import shlex
import subprocess
import sys
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

import pytest
from cryptography.hazmat.primitives.serialization import load_ssh_public_identity
from support.processes.command import Holdfast
from support.processes.running import Running
from support.servers.openssh import keygen, sshd

from holdfast.client.local import free_ports

pytestmark = pytest.mark.requires("sshd", "ssh", "ssh-keygen")

ME = getpass.getuser()
USERS = "key_type=ca allow_user_certificates=true allowed_users=*"


@dataclass
class Site:
    holdfast: Holdfast
    home: Path
    destination: str
    """ssh's arguments, which keep it from reading the machine's own files."""


@pytest.fixture(scope="module")
def site(running: Running, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Site]:
    home = tmp_path_factory.mktemp("home")
    holdfast = Holdfast(running, home)
    (home / ".ssh").mkdir()
    keygen(home / ".ssh/id_ed25519")
    keygen(home / "host")
    for mount in ("ssh", "hosts"):
        holdfast(f"secrets enable -path={mount} ssh")
        holdfast(f"write {mount}/config/ca key_type=ed25519")
    holdfast(f"write ssh/roles/open {USERS} allowed_extensions=*")
    holdfast(f"write ssh/roles/strict {USERS} default_extensions=permit-pty=")
    holdfast("write hosts/roles/any key_type=ca allow_host_certificates=true allowed_domains=*")
    (home / "ca.pub").write_text(holdfast("read -field=public_key ssh/config/ca"))
    host = f"public_key=@{home}/host.pub cert_type=host valid_principals=web.example.com"
    (home / "host-cert.pub").write_text(holdfast(f"write -field=signed_key hosts/sign/any {host}"))
    [port] = free_ports(1)
    options = "-F none -oIdentityAgent=none -o GlobalKnownHostsFile=none -o HostKeyAlias=web.example.com"
    with sshd(home, port):
        yield Site(holdfast, home, f"{ME}@127.0.0.1 -p {port} {options}")


@pytest.fixture(autouse=True)
def temporary(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Path]:
    """The temporary directory, whose name needs quoting. No command may leave a file there."""
    directory = tmp_path / "my files"
    directory.mkdir()
    monkeypatch.setattr("tempfile.tempdir", str(directory))
    yield directory
    assert not list(directory.iterdir())


@pytest.mark.parametrize("separator", ["", "--"])
def test_login_passes_on_arguments_and_exit_code(site: Site, separator: str, capfd: pytest.CaptureFixture[str]) -> None:
    flags = "-mode ca -role=open -non-interactive -host-key-mount-point=hosts"
    site.holdfast(f"ssh {flags} {separator} {site.destination} echo -role=x -la ';' exit 7", code=7)
    assert capfd.readouterr().out == "-role=x -la\n"


@pytest.mark.parametrize(
    ("flags", "reason"),
    [
        ("-host-key-mount-point=ssh -strict-host-key-checking=no", "Host key verification failed"),
        ("-host-key-mount-point=hosts -host-key-hostnames=db.example.com", "Host key verification failed"),
        ("-host-key-mount-point=hosts -valid-principals=somebody", "Permission denied"),
    ],
)
def test_wrong_host_or_principal_fails(site: Site, flags: str, reason: str, capfd: pytest.CaptureFixture[str]) -> None:
    site.holdfast(f"ssh -role=open -non-interactive {flags} {site.destination} true", code=255)
    assert reason in capfd.readouterr().err


def test_host_of_the_previous_issuer_is_trusted_during_a_rotation(site: Site) -> None:
    line = f"ssh -role=open -non-interactive -host-key-mount-point=hosts {site.destination} true"
    site.holdfast("write hosts/issuer/default issuer_name=old")
    site.holdfast("write hosts/issuers/import/new key_type=ed25519 set_default=true")
    try:
        site.holdfast(line)
    finally:
        site.holdfast("write hosts/config/issuers default=old")
        site.holdfast("delete hosts/issuer/new")


def test_vault_variables_configure_host_checking(site: Site, tmp_path: Path) -> None:
    known_hosts = tmp_path / "known_hosts"
    line = f"ssh -role=strict -non-interactive -private-key-path=~/.ssh/id_ed25519 {site.destination} true"
    variables = {"VAULT_SSH_USER_KNOWN_HOSTS_FILE": str(known_hosts), "VAULT_SSH_STRICT_HOST_KEY_CHECKING": "no"}
    site.holdfast(line, **variables)
    assert known_hosts.read_text().startswith("web.example.com ")


@pytest.mark.parametrize(("role", "count"), [("open", 5), ("strict", 1)])
def test_certificate_has_the_usual_extensions_or_else_the_defaults(site: Site, role: str, count: int) -> None:
    printed = site.holdfast(f"ssh -role={role} -no-exec -field=signed_key -- -l deploy 127.0.0.1")
    certificate = load_ssh_public_identity(printed.encode())
    assert certificate.valid_principals == [b"deploy"]
    assert b"permit-pty" in certificate.extensions
    assert len(certificate.extensions) == count


@pytest.mark.parametrize(
    ("flags", "advice"),
    [
        ("-mode=otp -role=once", "holdfast write ssh/creds/once"),
        ("-mode=ca", "holdfast list ssh/roles"),
        ("-role=open -public-key-path=~/.ssh/id_ed25519", "is a private key, so it was not sent"),
        ("-role=open -public-key-path=~/absent.pub", "ssh-keygen"),
        ("-role=open -ssh-executable=/absent/ssh", "cannot run /absent/ssh"),
    ],
)
def test_mistake_gets_advice(site: Site, flags: str, advice: str) -> None:
    assert advice in site.holdfast(f"ssh {flags} {site.destination} true", code=1)


def test_termination_ends_ssh_and_removes_the_certificate(running: Running, site: Site, temporary: Path) -> None:
    environment = {
        "HOME": str(site.home),
        "TMPDIR": str(temporary),
        "HOLDFAST_ADDR": running.cluster.addresses[0],
        "HOLDFAST_CACERT": str(running.cluster.ca_file.resolve()),
        "HOLDFAST_TOKEN": running.token,
    }
    line = f"ssh -role=open -host-key-mount-point=hosts {site.destination} 'echo in; cat'"
    command = [Path(sys.executable).with_name("holdfast"), *shlex.split(line)]
    with subprocess.Popen(command, env=environment, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as process:
        assert process.stdout.readline() == b"in\n"
        assert list(temporary.iterdir())
        process.terminate()
        assert process.wait(60) != 0
        assert process.stdout.read() == b"", "ssh has closed the pipe too"
