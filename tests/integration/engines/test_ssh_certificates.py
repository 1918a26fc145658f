"""SSH certificates with real OpenSSH. The server trusts only the CA, and the client verifies a host certificate."""

import base64
import getpass
import subprocess
import time
from collections.abc import Callable
from pathlib import Path

import pytest
from support.node.core_node import CoreNode
from support.node.managed_keys import ECDSA, RSA, open_hsm, register
from support.servers.openssh import keygen, sshd
from support.servers.softhsm import make_softhsm

from holdfast.client.local.node import free_ports
from holdfast.engines.ssh import SshEngine

ME = getpass.getuser()
pytestmark = pytest.mark.requires("sshd", "ssh", "ssh-keygen")

Login = Callable[..., subprocess.CompletedProcess[str]]


def describe(option: str, path: Path) -> str:
    """Return ssh-keygen's description of a key or certificate."""
    return subprocess.check_output(["ssh-keygen", option, "-f", path], text=True)


def login_at(folder: Path, port: int) -> Login:
    """Logs in with the key at `folder/me` and a certificate, and runs a command."""

    def login(certificate: str, command: str = "echo in", user: str = ME) -> subprocess.CompletedProcess[str]:
        (folder / "me-cert.pub").write_text(certificate)
        options = {
            "BatchMode": "yes",
            "IdentitiesOnly": "yes",
            "IdentityAgent": "none",
            "StrictHostKeyChecking": "yes",
            "UserKnownHostsFile": f"{folder}/known_hosts",
            "GlobalKnownHostsFile": "none",
            "HostKeyAlias": "node.example.com",
        }
        flags = [word for name, value in options.items() for word in ("-o", f"{name}={value}")]
        return subprocess.run(
            ["ssh", "-F", "none", *flags, "-i", f"{folder}/me", "-p", str(port), f"{user}@127.0.0.1", command],
            capture_output=True, text=True, timeout=60,
        )  # fmt: skip

    return login


@pytest.mark.parametrize("authority", ["ed25519", "rsa", "ecdsa-sha2-nistp384"])
async def test_openssh_accepts_user_and_host_certificates(tmp_path: Path, authority: str) -> None:
    node = await CoreNode(engines=[SshEngine()]).bootstrap()
    node.time = time.time()
    await node.ask("update", "sys/mounts/ssh", {"type": "ssh"})
    await node.ask("update", "ssh/config/ca", {"key_type": authority, "key_bits": 2048 if authority == "rsa" else 0})
    await check_logins(node, tmp_path)


@pytest.mark.requires("softhsm2")
@pytest.mark.parametrize("kind", [RSA, {**ECDSA, "curve": "P521"}], ids=["rsa", "ec"])
async def test_openssh_accepts_certificates_of_a_key_in_the_hsm(tmp_path: Path, kind: dict[str, object]) -> None:
    async with open_hsm(make_softhsm(tmp_path)) as hsm:
        node = await CoreNode(engines=[SshEngine(hsm)], hsm=hsm).bootstrap()
        node.time = time.time()
        await node.ask("update", "sys/mounts/ssh", {"type": "ssh"})
        await register(node, "ca", kind, grant_to="ssh")
        await node.ask("update", "ssh/config/ca", {"managed_key_name": "ca"})
        await check_logins(node, tmp_path)


async def check_logins(node: CoreNode, tmp_path: Path) -> None:
    known = (await node.core.handle(node.request("read", "ssh/public_key", token=""))).raw
    assert known is not None
    (tmp_path / "ca.pub").write_bytes(known.body)
    (tmp_path / "known_hosts").write_text(f"@cert-authority *.example.com {known.body.decode()}")
    host = {
        "key_type": "ca",
        "allow_host_certificates": True,
        "allowed_domains": "example.com",
        "allow_subdomains": True,
    }
    await node.ask("update", "ssh/roles/hosts", host)
    wanted = {"public_key": keygen(tmp_path / "host"), "cert_type": "host", "valid_principals": "node.example.com"}
    (tmp_path / "host-cert.pub").write_text((await node.ask("update", "ssh/sign/hosts", wanted))["signed_key"])
    role = {"key_type": "ca", "allow_user_certificates": True, "allowed_users": "*", "allowed_extensions": "*"}
    await node.ask("update", "ssh/roles/users", role)
    mine, port = {"public_key": keygen(tmp_path / "me"), "valid_principals": ME}, free_ports(1)[0]

    async def signed(**more: object) -> str:
        return str((await node.ask("update", "ssh/sign/users", {**mine, **more}))["signed_key"])

    login = login_at(tmp_path, port)
    with sshd(tmp_path, port):
        assert login(await signed()).stdout == "in\n", (tmp_path / "log").read_text()
        forced = login(await signed(critical_options={"force-command": "echo forced"}))
        assert forced.stdout == "forced\n"
        assert login(await signed(valid_principals="somebody")).returncode == 255
        assert login(await signed(critical_options={"source-address": "192.0.2.0/24"})).returncode == 255
        node.time -= 3600
        assert login(await signed(ttl="30m")).returncode == 255, "it has ended"
        node.time += 3600
        issued = await node.ask("update", "ssh/issue/users", {"valid_principals": ME, "key_type": "ec"})
        (tmp_path / "me").write_text(issued["private_key"])
        (tmp_path / "me.pub").unlink()
        assert login(issued["signed_key"]).stdout == "in\n"
    assert "ID vault-root-" in (tmp_path / "log").read_text()


@pytest.mark.parametrize("kind", ["ed25519", "ecdsa"])
@pytest.mark.parametrize(
    ("authority", "algorithm"),
    [("ed25519", ""), ("ecdsa-sha2-nistp521", ""), ("rsa", "rsa-sha2-256"), ("rsa", "rsa-sha2-512")],
)
async def test_a_fido_key_gets_a_certificate_of_its_own_type(
    tmp_path: Path, kind: str, authority: str, algorithm: str
) -> None:
    """A FIDO public key is a plain one with another type and an application, so no device is needed."""
    plain_type, plain = keygen(tmp_path / "plain", kind).split()[:2]
    fido_type, application = f"sk-{plain_type}@openssh.com", b"ssh:work"
    fields = base64.b64decode(plain)[4 + len(plain_type) :]
    blob = len(fido_type).to_bytes(4) + fido_type.encode() + fields + len(application).to_bytes(4) + application
    (tmp_path / "fido.pub").write_text(public_key := f"{fido_type} {base64.b64encode(blob).decode()} me@example.com")
    node = await CoreNode(engines=[SshEngine()]).bootstrap()
    await node.ask("update", "sys/mounts/ssh", {"type": "ssh"})
    await node.ask("update", "ssh/config/ca", {"key_type": authority, "key_bits": 2048 if authority == "rsa" else 0})
    role = {"key_type": "ca", "allow_user_certificates": True, "allowed_users": "*", "algorithm_signer": algorithm}
    await node.ask("update", "ssh/roles/r", role)
    signed = await node.ask("update", "ssh/sign/r", {"public_key": public_key, "valid_principals": "deploy"})
    (tmp_path / "fido-cert.pub").write_text(signed["signed_key"])
    fingerprint = describe("-l", tmp_path / "fido.pub").split()[1]
    # ssh-keygen verifies the CA's signature when it reads a certificate.
    description = describe("-L", tmp_path / "fido-cert.pub")
    assert f"Type: sk-{plain_type}-cert-v01@openssh.com user certificate" in description
    assert fingerprint in description
    assert algorithm in description
    assert base64.b64decode(fingerprint.removeprefix("SHA256:") + "=").hex() in description, "in the key id"


async def test_rotation_locks_nobody_out_and_ends_the_old_key(tmp_path: Path) -> None:
    node = await CoreNode(engines=[SshEngine()]).bootstrap()
    node.time = time.time()
    await node.ask("update", "sys/mounts/ssh", {"type": "ssh"})
    await node.ask("update", "ssh/config/ca", {"key_type": "ec"})
    await node.ask("update", "ssh/issuer/default", {"issuer_name": "old"})
    await node.ask("update", "ssh/issuers/import/new", {"key_type": "ed25519"})
    users = {"key_type": "ca", "allow_user_certificates": True, "allowed_users": ME, "default_user": ME}
    hosts = {"key_type": "ca", "allow_host_certificates": True, "allowed_domains": "*", "issuer_ref": "new"}
    await node.ask("update", "ssh/roles/users", users)
    await node.ask("update", "ssh/roles/hosts", hosts)
    host = {"public_key": keygen(tmp_path / "host"), "cert_type": "host", "valid_principals": "node.example.com"}
    (tmp_path / "host-cert.pub").write_text((await node.ask("update", "ssh/sign/hosts", host))["signed_key"])
    user = {"public_key": keygen(tmp_path / "me")}

    async def trust(*names: str) -> None:
        responses = [await node.respond("read", f"ssh/issuer/{name}/public_key", token="") for name in names]
        lines = [response.raw.body.decode() for response in responses]
        (tmp_path / "ca.pub").write_text("".join(lines))
        (tmp_path / "known_hosts").write_text("".join(f"@cert-authority * {line}" for line in lines))

    await trust("old", "new")
    before = (await node.ask("update", "ssh/sign/users", user))["signed_key"]
    await node.ask("update", "ssh/config/issuers", {"default": "new"})
    after = (await node.ask("update", "ssh/sign/users", user))["signed_key"]
    (port,) = free_ports(1)
    login = login_at(tmp_path, port)
    with sshd(tmp_path, port):
        assert [login(before).stdout, login(after).stdout] == ["in\n", "in\n"]
        await node.ask("delete", "ssh/issuer/old")
        await trust(*(await node.ask("list", "ssh/issuers"))["keys"])
        assert "Permission denied" in login(before).stderr
        assert login(after).stdout == "in\n"
