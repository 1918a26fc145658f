"""A cache that a forked child inherits sees changes, and so does its parent's."""

import os
import subprocess
import sys

from support.processes.running import Running

PROGRAM = """
import os, signal, sys, time
from holdfast.client import CachedKv, Client

def await_watch():
    cache.get("forked")
    while not any(lane.is_valid for lane in list(cache._watcher._open)):
        time.sleep(0.01)

def see_change(number):
    signal.alarm(60)
    await_watch()
    client.kv.put("forked", {"n": number})
    while cache.get("forked").data != {"n": number}:
        time.sleep(0.01)

client = Client()
cache = CachedKv(client, max_age_s=3600)
client.kv.put("forked", {"n": 0})
await_watch()
if os.fork() == 0:
    see_change(1)
    cache.close()
    client.close()
    sys.exit(0)  # finalizers run, and must not end the parent's watch
status = os.wait()[1]
assert status == 0, status
see_change(2)
"""


def test_child_and_parent_see_changes(running: Running) -> None:
    environment = os.environ | {
        "HOLDFAST_ADDR": running.cluster.addresses[0],
        "HOLDFAST_CACERT": str(running.cluster.ca_file),
        "HOLDFAST_TOKEN": running.token,
    }
    environment.pop("GRPC_ENABLE_FORK_SUPPORT", None)
    subprocess.run([sys.executable, "-c", PROGRAM], env=environment, check=True, timeout=180)
