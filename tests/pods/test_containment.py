"""The contained machine leaves the host as it was."""

import os
import subprocess
import sys
from pathlib import Path

from support.contained.machine import Machine, contained_machine
from support.processes.running import eventually
from support.pytest_plugins.prerequisites import ROOT, require

OWNER = """
from support.contained.machine import contained_machine
with contained_machine() as machine:
    machine.run("cd /sys/fs/cgroup/pids; mkdir child; sleep infinity &> /dev/null & echo $! > child/tasks")
    print(machine.directory, flush=True)
    input()
"""


def test_machine_has_its_own_namespaces_and_no_write_access_to_the_host() -> None:
    with contained_machine() as machine:
        for kind in ("user", "mnt", "pid", "net", "ipc", "uts", "cgroup"):
            link = Path("/proc/self/ns", kind)
            assert machine.run(f"readlink {link}") != str(link.readlink())
        assert machine.run("ls /sys/class/net") == "lo"
        for path in ("/usr", "/share", "/proc/sys/vm/overcommit_memory", "/proc/sys/kernel/panic"):
            machine.run(f"[[ -e {path} && ! -w {path} ]]")


def test_machine_is_removed_when_its_test_is_killed() -> None:
    require("root")
    environment = os.environ | {"PYTHONPATH": str(ROOT / "tests")}
    pipe = subprocess.PIPE
    with subprocess.Popen([sys.executable, "-Pc", OWNER], stdin=pipe, stdout=pipe, env=environment, text=True) as owner:
        machine = Machine(Path(owner.stdout.readline().strip()))
        traces = [machine.directory, *machine.cgroups, Path(f"/proc/{machine.pid}")]
        assert all(path.exists() for path in traces)
        owner.kill()
        eventually(lambda: not any(path.exists() for path in traces), "the machine is removed")
