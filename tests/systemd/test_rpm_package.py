"""The .rpm under the real `rpm`, on Debian 12. RPM's database is empty there, so it cannot check dependencies."""

from pathlib import Path

import pytest
from support.contained.machine import CommandError, Machine

from holdfast import __version__
from systemd.debian_files import BUNDLED_PYTHON, NEXT_VERSION, REMOVED_FILE, find_rpm
from systemd.debian_host import DebianHost, share
from systemd.package_steps import (
    CURL,
    INITIALIZE,
    KEPT_FILES,
    MAIN_PID,
    REMAINING_FILES,
    START,
    UNSEAL,
    check_eventually,
    check_serves,
    check_snapshot_is_saved,
    replace_worker,
    running_directories,
    version_directories,
)

RPM = "sudo rpm --nodeps"
CODE = f"/usr/lib/holdfast/current/lib/{BUNDLED_PYTHON}/site-packages/holdfast"


@pytest.fixture(autouse=True)
def _install_rpm(machine: Machine, host: DebianHost, package: Path) -> None:
    share(machine, {"old.rpm": find_rpm(package)})
    host.run("sudo apt-get install -y --no-install-recommends rpm ca-certificates procps")


def test_running_node_keeps_its_version(machine: Machine, host: DebianHost, next_package: Path) -> None:
    share(machine, {"new.rpm": find_rpm(next_package)})
    assert "To start Holdfast" in host.run(f"{RPM} --install /share/old.rpm")
    assert host.run(MAIN_PID) == "0"
    assert host.run(f"{RPM} --verify holdfast") == ""
    host.interact(f"echo 'workers: 1' | sudo tee -a /etc/holdfast/node.yaml; {START}; {INITIALIZE}")
    check_snapshot_is_saved(host)
    kept = host.run(KEPT_FILES)
    pid = host.run(MAIN_PID)
    first = version_directories(host)

    host.run(f"{RPM} --reinstall /share/old.rpm; test -e {CODE}/{REMOVED_FILE}")
    assert "keeps running" in host.run(f"{RPM} --upgrade /share/new.rpm")
    host.run(f"test ! -e {CODE}/{REMOVED_FILE}")
    replace_worker(host)
    check_serves(host, __version__)
    assert (host.run(MAIN_PID), running_directories(host)) == (pid, first)

    host.reboot()
    host.interact(UNSEAL)
    check_serves(host, NEXT_VERSION)
    assert version_directories(host).isdisjoint(first)

    host.run(f"{RPM} --upgrade --oldpackage /share/old.rpm")
    replace_worker(host)
    check_serves(host, NEXT_VERSION)
    host.interact(f"sudo systemctl restart holdfast; {UNSEAL}")
    check_serves(host, __version__)

    pid = host.run(MAIN_PID)
    assert "still running" in host.run(f"{RPM} --erase holdfast")
    replace_worker(host)
    check_eventually(host, f"{CURL}/v1/secret/data/hello -H 'X-Vault-Token: {host.token}'", "…world…")
    assert host.run(MAIN_PID) == pid
    host.reboot()
    assert host.run(REMAINING_FILES) == "/etc/holdfast"

    host.interact(f"{RPM} --install /share/old.rpm; {START}; {UNSEAL}")
    check_serves(host, __version__)
    host.run(f"sudo systemctl disable --now holdfast; {RPM} --erase holdfast")
    assert host.run(REMAINING_FILES) == "/etc/holdfast"
    assert host.run(KEPT_FILES) == kept


def test_administrators_command_is_not_replaced(host: DebianHost) -> None:
    host.run("echo mine | sudo tee /usr/bin/holdfast")
    with pytest.raises(CommandError, match="Move it to /usr/local/bin"):
        host.run(f"{RPM} --install /share/old.rpm")
    assert host.run("cat /usr/bin/holdfast") == "mine"


def test_rpm_owns_no_directory_of_the_system(host: DebianHost) -> None:
    listing = host.run("rpm --query --package --queryformat '[%{FILEMODES:perms} %{FILENAMES}\\n]' /share/old.rpm")
    assert [line for line in listing.splitlines() if line.startswith("d") and "/holdfast" not in line] == []
