"""The packages for arm64 on Debian 12 for x86-64, with Debian's arm64 libraries. QEMU emulates the node's processes."""

from pathlib import Path

import pytest
from support.contained.machine import Machine

from holdfast import __version__
from systemd.debian_files import find_rpm
from systemd.debian_host import DebianHost, share
from systemd.package_steps import INITIALIZE, START, UNSEAL, check_serves, replace_worker

APT = "sudo apt-get install -y --no-install-recommends"
INSTALL = {
    "deb": f"{APT} /share/arm64.deb",
    "rpm": f"""
        {APT} rpm ca-certificates procps libc6:arm64 libstdc++6:arm64 zlib1g:arm64
        sudo rpm --install --nodeps --ignorearch /share/arm64.rpm
    """,
}


@pytest.mark.parametrize("kind", INSTALL)
def test_secret_survives_a_restart(machine: Machine, host: DebianHost, package: Path, kind: str) -> None:
    deb = package.with_name(f"holdfast_{__version__}_arm64.deb")
    share(machine, {"arm64.deb": deb, "arm64.rpm": find_rpm(deb)})
    # The machine has its own user namespace, and therefore its own binfmt_misc. Before Linux 6.7, the mount fails.
    machine.run(f"""
        dpkg-deb --extract /hosts/{host.address}/var/cache/apt/archives/qemu-user-static_*.deb /qemu
        mkdir /binfmt
        mount -t binfmt_misc binfmt_misc /binfmt
        sed 's|:/usr/|:/qemu/usr/|' /qemu/usr/lib/binfmt.d/qemu-aarch64.conf > /binfmt/register
    """)
    host.run(INSTALL[kind])
    assert host.run("/usr/lib/holdfast/current/bin/python -c 'import os; print(os.uname().machine)'") == "aarch64"
    host.interact(f"echo 'workers: 1' | sudo tee -a /etc/holdfast/node.yaml; {START}; {INITIALIZE}")
    replace_worker(host)
    host.interact(f"sudo systemctl restart holdfast; {UNSEAL}")
    check_serves(host, __version__)
