"""An OpenSSH server on loopback that trusts only a CA."""

import os
import subprocess
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from support.pytest_plugins.prerequisites import require


def keygen(path: Path, kind: str = "ed25519") -> str:
    """Generate a key at a path, and return its public key."""
    subprocess.run(["ssh-keygen", "-q", "-t", kind, "-N", "", "-f", str(path)], check=True)
    return path.with_suffix(".pub").read_text()


@contextmanager
def sshd(folder: Path, port: int) -> Iterator[None]:
    """Run sshd on loopback until the block ends. It accepts user certificates from the CA in `folder/ca.pub`."""
    require("login shell")
    if os.geteuid() == 0:
        Path("/run/sshd").mkdir(exist_ok=True)  # sshd requires this directory
    (folder / "sshd_config").write_text(f"""
ListenAddress 127.0.0.1:{port}
HostKey {folder}/host
HostCertificate {folder}/host-cert.pub
TrustedUserCAKeys {folder}/ca.pub
AuthorizedKeysFile none
PasswordAuthentication no
KbdInteractiveAuthentication no
PermitRootLogin yes
StrictModes no
PidFile none
""")
    with (folder / "log").open("wb") as log:
        server = subprocess.Popen([require("sshd"), "-D", "-e", "-f", str(folder / "sshd_config")], stderr=log)
    try:
        end = time.monotonic() + 30
        while "Server listening" not in (told := (folder / "log").read_text()):
            assert server.poll() is None, told
            assert time.monotonic() < end, told
            time.sleep(0.02)
        yield
    finally:
        server.terminate()
        server.wait(30)
