"""Child processes exit with their parent, even after SIGKILL."""

import os
import select
import signal
import subprocess
import sys
import threading

from support.processes.pidfds import open_pidfd, send_signal

from holdfast.client.system.parent_watch import kill_on_exit

PARENT = """
import os, subprocess, sys, threading, time
vars(os).pop("pidfd_open", None)  # as in the Linux package
from holdfast.client.system.parent_watch import kill_on_exit
def start():  # from a thread that ends: what it started must not end with it
    child = subprocess.Popen([sys.executable, "-I", "-S", "-c", "import time; time.sleep(300)"])
    kill_on_exit(child.pid)
    print(child.pid, flush=True)
for _ in range(2):
    thread = threading.Thread(target=start)
    thread.start()
    thread.join()
sys.stdin.read()
"""


def ended(pidfd: int, within_s: float) -> bool:
    return bool(select.select([pidfd], [], [], within_s)[0])


def test_children_exit_when_parent_gets_sigkill() -> None:
    parent = subprocess.Popen([sys.executable, "-c", PARENT], stdin=subprocess.PIPE, stdout=subprocess.PIPE)
    assert parent.stdout is not None
    assert parent.stdin is not None
    pidfds = [open_pidfd(int(parent.stdout.readline())) for _ in range(2)]
    try:
        assert not any(ended(pidfd, 0.1) for pidfd in pidfds), "a child ended before its parent"
        parent.kill()
        parent.wait(30)
        assert all(ended(pidfd, 30) for pidfd in pidfds), "a child outlived its parent"
    finally:
        for pidfd in pidfds:
            if not ended(pidfd, 0):
                send_signal(pidfd, signal.SIGKILL)
            os.close(pidfd)
        parent.stdin.close()
        parent.stdout.close()


CROWD = """
import os, subprocess, sys, threading, time
vars(os).pop("pidfd_open", None)  # as in the Linux package
from holdfast.client.system.parent_watch import kill_on_exit
sys.setswitchinterval(1e-6)
together = threading.Barrier(8)
children = []
def start():
    child = subprocess.Popen([sys.executable, "-I", "-S", "-c", "import time; time.sleep(300)"])
    children.append(child)
    together.wait()
    kill_on_exit(child.pid)
threads = [threading.Thread(target=start) for _ in range(8)]
[thread.start() for thread in threads]
[thread.join() for thread in threads]
time.sleep(0.5)
print(sum(child.poll() is None for child in children))
"""


def test_children_spawned_by_concurrent_threads_survive() -> None:
    done = subprocess.run([sys.executable, "-c", CROWD], capture_output=True, text=True, timeout=60)
    assert done.stdout.strip() == "8", done.stderr


def test_exited_child_pid_is_not_signalled() -> None:
    children = [subprocess.Popen(["/bin/sleep", "60"]) for _ in range(2)]
    for child in children:
        kill_on_exit(child.pid)
    children[0].kill()
    assert children[0].wait(30) == -signal.SIGKILL
    assert children[1].poll() is None
    threading.Thread(target=children[1].kill).start()
    assert children[1].wait(30) == -signal.SIGKILL
