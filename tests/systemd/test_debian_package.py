"""The .deb on fresh hosts: the single node's tutorial, and each procedure of the package's page."""

from pathlib import Path

import pytest
from support.contained.machine import CommandError, Machine
from support.manual.tutorial_steps import steps
from support.pytest_plugins.prerequisites import ROOT

from holdfast import __version__
from systemd.debian_files import NEXT_VERSION, SUITES
from systemd.debian_host import DebianHost, share
from systemd.package_steps import (
    CURL,
    INITIALIZE,
    INSTALL,
    KEPT_FILES,
    MAIN_PID,
    REMAINING_FILES,
    START,
    UNSEAL,
    check,
    check_eventually,
    check_serves,
    check_snapshot_is_saved,
    page_commands,
    replace_worker,
    running_directories,
    version_directories,
)

AUDIT_LOG = "/var/log/holdfast/default-audit-node-1.log"
MEMBERS_EVENT = '"event": "members"'


def test_tutorial_from_installation_to_three_nodes(machine: Machine, host: DebianHost) -> None:
    served_certificate = "openssl s_client -connect 127.0.0.1:8200 < /dev/null 2> /dev/null | openssl x509"
    for _, code, expected in steps("single-node", {}):
        if code == "sudo reboot\n":
            check_snapshot_is_saved(host)
            host.reboot()
        elif "holdfastd join" in code:
            for number in (2, 3):
                joiner = DebianHost(machine, number)
                joiner.run(f"echo {host.run(f'cat node-{number}.token')} > node-{number}.token")
                check(joiner, code.replace("node-2", f"node-{number}").replace("10.0.0.2", joiner.address), expected)
                # Until the leader has contacted it, the node rejects the root key.
                check_eventually(joiner, f"sudo journalctl -u holdfast -o cat | grep '{MEMBERS_EVENT}'", "…node-1…")
        elif "systemctl reload" in code:
            before = host.run(served_certificate)
            check(host, code, expected)
            check_eventually(host, f"{served_certificate} | diff - /etc/holdfast/tls/node-1.crt", "")
            assert host.run(served_certificate) != before
        elif code.endswith("list-peers\n"):
            host.interact(code)
            check_eventually(host, code.splitlines()[-1], expected)
        else:
            check(host, code, expected)

    host.run("sudo systemctl stop holdfast")
    host.run("holdfast context set local -address=10.0.0.2:8200,10.0.0.3:8200 -ca-cert=/etc/holdfast/tls/ca.crt")
    check_eventually(host, "holdfast login; holdfast kv get -field=greeting secret/hello", "…world")


@pytest.mark.parametrize("release", SUITES)
def test_running_node_keeps_its_version(machine: Machine, host: DebianHost, next_package: Path) -> None:
    share(machine, {"next.deb": next_package})
    host.run(f"cp /share/next.deb holdfast_NEW.deb; {INSTALL}")
    assert host.run("find /usr/bin -name 'python*'") == ""
    assert host.run(MAIN_PID) == "0"
    host.interact(f"echo 'workers: 1' | sudo tee -a /etc/holdfast/node.yaml; {START}; {INITIALIZE}")
    check_snapshot_is_saved(host)
    kept = host.run(KEPT_FILES)
    pid = host.run(MAIN_PID)
    first = version_directories(host)

    upgrade, upgrade_check, restart = page_commands("Upgrade")
    host.run(f"{INSTALL} --reinstall")
    assert "keeps running" in host.interact(upgrade)
    check(host, "holdfast version", f"Holdfast v{NEXT_VERSION}")
    replace_worker(host)
    check_serves(host, __version__)
    assert (host.run(MAIN_PID), running_directories(host)) == (pid, first)
    (second,) = version_directories(host) - first

    host.interact(f"{upgrade_check.replace(' -context=local', '')}{restart}{UNSEAL}")
    check_serves(host, NEXT_VERSION)
    assert running_directories(host) == {second}

    host.interact("".join(page_commands("Downgrade")) + UNSEAL)
    check_serves(host, __version__)
    third = running_directories(host)
    assert version_directories(host) == {second, *third}
    host.reboot()
    assert version_directories(host) == third
    host.interact(UNSEAL)

    pid = host.run(MAIN_PID)
    assert "still running" in host.run("sudo apt-get purge -y holdfast")
    replace_worker(host)
    check_eventually(host, f"{CURL}/v1/secret/data/hello -H 'X-Vault-Token: {host.token}'", "…world…")
    assert (host.run(MAIN_PID), running_directories(host)) == (pid, third)
    host.reboot()
    assert host.run(REMAINING_FILES) == "/etc/holdfast"

    host.interact(f"{INSTALL}; {START}; {UNSEAL}")
    check_serves(host, __version__)
    host.interact(*page_commands("Remove"))
    assert host.run(REMAINING_FILES) == "/etc/holdfast"
    assert host.run(KEPT_FILES) == kept


def test_node_runs_by_hand_before_its_first_start(host: DebianHost) -> None:
    host.run(f"{INSTALL}; sudo -u holdfast setsid --fork holdfastd --config /etc/holdfast/node.yaml &> node.log")
    check_eventually(host, "cat node.log", '…"event": "ready"…')
    host.interact(INITIALIZE)
    check_serves(host, __version__)


def test_audit_log_is_bounded_and_an_existing_configuration_gets_none(host: DebianHost) -> None:
    host.interact(f"{INSTALL}; {START}; {INITIALIZE}")
    host.run(f"""
        for _ in $(seq 12); do
            sudo truncate --size=50M {AUDIT_LOG}  # as if it were full
            holdfast kv get secret/hello
        done
    """)
    sizes = host.run("sudo find /var/log/holdfast -type f -name '*.log*' -printf '%s\\n'").split()
    assert len(sizes) == 10
    assert sum(map(int, sizes)) <= 500 * 2**20

    host.run("sudo sed -i '/^audit:/,$d' /etc/holdfast/node.yaml")
    configuration = host.run("sudo cat /etc/holdfast/node.yaml")
    host.interact(f"{INSTALL} --reinstall; sudo systemctl restart holdfast; {UNSEAL}")
    assert host.run("sudo cat /etc/holdfast/node.yaml") == configuration
    check_serves(host, __version__)
    assert "default" not in host.run("holdfast audit list 2>&1 || [ $? = 2 ]")


def test_installation_resumes_after_each_interruption(host: DebianHost) -> None:
    host.run("""
        mkdir -p vault/DEBIAN vault/usr/bin vault/lib/systemd/system
        touch vault/usr/bin/vault vault/lib/systemd/system/vault.service
        printf '%s: %s\n' Package vault Version 1 Architecture all Maintainer a Description a > vault/DEBIAN/control
        dpkg-deb --build vault
        sudo apt-get install -y ./vault.deb ca-certificates procps
        sudo dpkg --unpack holdfast_OLD.deb
    """)
    for program in ("useradd", "install", "ln", "cp", "sed", "sync", "chgrp"):
        script = f"""
            mkdir {program}
            printf '#!/bin/sh\nPATH=/usr/sbin:/usr/bin {program} "$@"\nkill -9 0\n' > {program}/{program}
            chmod +x {program}/{program}
            sudo env PATH="$PWD/{program}:/usr/sbin:/usr/bin" setsid --fork --wait dpkg --configure holdfast || true
            dpkg-query -W -f '${{db:Status-Status}}' holdfast
        """
        assert host.run(script).endswith("half-configured"), program
    host.interact(f"sudo dpkg --configure -a; {START}; {INITIALIZE}")
    check_snapshot_is_saved(host)
    assert len(version_directories(host)) == 1
    assert host.run("sudo find /etc/holdfast -name ca.key") == "/etc/holdfast/tls/ca.key"
    kept = host.run(KEPT_FILES)
    host.run("sudo dpkg-reconfigure holdfast")
    assert host.run(KEPT_FILES) == kept
    assert host.run("dpkg --verify holdfast vault") == ""

    bash = """
        . /usr/share/bash-completion/bash_completion
        __load_completion holdfast
        COMP_LINE='holdfast kv get secret/h' COMP_POINT=24 _holdfast holdfast || true
        echo $COMPREPLY
    """
    assert host.run(f"set +e; {bash}") == "secret/hello"
    assert host.run("zsh -c 'autoload compinit; compinit; echo $_comps[holdfast]'") == "_holdfast"
    assert "complete --command holdfast" in host.run("cat /usr/share/fish/vendor_completions.d/holdfast.fish")
    check(host, "man holdfast-operator | cat", "holdfast operator raft snapshot save …")
    check(host, "man holdfastd | cat", "--check-config")


def test_node_with_its_configuration_elsewhere_gets_no_second_one(host: DebianHost) -> None:
    host.run("sudo install -D /dev/null /etc/holdfast/tls/server.crt")
    assert "/etc/holdfast/tls has the files of an existing node" in host.run(INSTALL)
    host.run("sudo rm -r /etc/holdfast; sudo install -D /dev/null /var/lib/holdfast/identity.json")
    assert "/var/lib/holdfast has the files of an existing node" in host.run("sudo dpkg-reconfigure holdfast")
    host.run("test ! -e /etc/holdfast; sudo mv /var/lib/holdfast/identity.json /var/lib/holdfast/lost+found")
    host.run("sudo dpkg-reconfigure holdfast; test -e /etc/holdfast/node.yaml")


def test_manual_installation_keeps_running_until_it_is_switched(machine: Machine, host: DebianHost) -> None:
    share(machine, {"holdfast.service": ROOT / "packaging/systemd/holdfast.service"})
    host.run("""
        sudo apt-get install -y procps
        dpkg-deb --extract holdfast_OLD.deb files
        sudo mv files/usr/lib/holdfast/package /opt/holdfast
        sudo sed -i '1s|/usr/lib/holdfast/package|/opt/holdfast|' /opt/holdfast/bin/holdfast*
        sudo useradd --system holdfast
        sudo env PATH=/opt/holdfast/bin:$PATH files/usr/share/holdfast/prepare -g holdfast /etc/holdfast
        sudo install -d -o holdfast -m 700 /var/backups/holdfast
        sudo cp /share/holdfast.service /lib/systemd/system/
    """)
    with pytest.raises(CommandError, match="Move it to /etc/systemd/system"):
        host.run(INSTALL)
    host.run("cmp /share/holdfast.service /lib/systemd/system/holdfast.service")
    host.run("sudo mv /lib/systemd/system/holdfast.service /etc/systemd/system/; sudo systemctl daemon-reload")
    host.interact(f"PATH=/opt/holdfast/bin:$PATH; {START}; {INITIALIZE}")
    listing = "sudo find /opt /etc/holdfast /etc/systemd/system -path '*holdfast*' -printf '%p %i %C@\n' | sha256sum"
    before = host.run(f"{listing}; {MAIN_PID}")

    assert "systemctl reenable holdfast" in host.run(INSTALL)
    host.run("sudo apt-get purge -y holdfast")
    host.run(INSTALL)
    assert host.run(f"{listing}; {MAIN_PID}") == before
    host.run("sudo systemctl restart holdfast")
    assert running_directories(host) == set()

    host.run(*page_commands("Switch from a manual installation"))
    assert running_directories(host) == version_directories(host)
    host.run("sudo rm -r /opt/holdfast")
    host.reboot()
    host.interact(UNSEAL)
    check_serves(host, __version__)
