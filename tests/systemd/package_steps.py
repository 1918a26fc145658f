"""Commands and checks for a node that runs from a package."""

import re
from functools import partial

from support.manual.tutorial_steps import check_output
from support.processes.running import eventually_passes
from support.pytest_plugins.prerequisites import ROOT

from systemd.debian_files import NEXT_UI, NEXT_VERSION
from systemd.debian_host import DebianHost

INSTALL = "sudo apt-get install -y ./holdfast_OLD.deb"
START = "sudo systemctl enable --now holdfast"
UNSEAL = "for _ in 1 2 3; do holdfast operator unseal; done"
INITIALIZE = f"holdfast operator init; {UNSEAL}; holdfast login; holdfast kv put secret/hello greeting=world"
MAIN_PID = "sudo systemctl show --value -p MainPID holdfast"
CURL = "curl -fsS --cacert /etc/holdfast/tls/ca.crt https://127.0.0.1:8200"
REMAINING_FILES = "sudo find /usr /etc -name '*holdfast*'"
KEPT_FILES = "sudo find /etc/holdfast /var/backups/holdfast -type f -exec sha256sum {} + | sort; id holdfast"


def page_commands(heading: str) -> list[str]:
    """Return the shell blocks of a section of the package's page."""
    page = (ROOT / "docs/operations/debian-package.md").read_text()
    section = page.split(f"\n## {heading}\n")[1].partition("\n## ")[0]
    return re.findall(r"```sh\n(.*?)```", section, re.DOTALL)


def check(host: DebianHost, script: str, expected: str) -> None:
    check_output(host.interact(script), expected)


def check_eventually(host: DebianHost, script: str, expected: str) -> None:
    eventually_passes(partial(check, host, script, expected), script)


def check_serves(host: DebianHost, version: str) -> None:
    """Require that the node has the secret, and the code and the web UI of `version`."""
    check_eventually(host, "holdfast kv get -field=greeting secret/hello", "world")
    check(host, "holdfast status", f"Version {version}")
    assert (NEXT_UI in host.run(f"{CURL}/ui/")) == (version == NEXT_VERSION)


def check_snapshot_is_saved(host: DebianHost) -> None:
    check_eventually(host, "sudo ls /var/backups/holdfast", "holdfast-….hfsnap")


def version_directories(host: DebianHost) -> set[str]:
    return set(host.run("ls /usr/lib/holdfast/versions").split())


def running_directories(host: DebianHost) -> set[str]:
    """Return the directories that the node's processes have in their command lines or have libraries from."""
    files = host.run("for pid in $(pgrep -u holdfast); do sudo cat /proc/$pid/{cmdline,maps}; done")
    return set(re.findall(r"/usr/lib/holdfast/(?:versions/)?([^/]+)", files))


def replace_worker(host: DebianHost) -> None:
    """Kill the worker, and wait until the node has started another, which imports everything again."""
    workers = "pgrep -u holdfast -f holdfast.server.workers"
    killed = host.run(workers)
    host.run(f"sudo kill -9 {killed}")
    check_eventually(host, f"pid=$({workers}); [ $pid != {killed} ]; sudo grep -c uvloop /proc/$pid/maps", "…")
