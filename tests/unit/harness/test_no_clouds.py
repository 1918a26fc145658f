"""The processes that tests start cannot resolve a cloud's default endpoint."""

import subprocess
import sys

import pytest
from support.offline.sitecustomize import REASON

# With AI_NUMERICHOST, no query is sent even if the block is missing.
RESOLVE = """
import socket
for host in ("sts.amazonaws.com", "API.github.com.", "169.254.169.254", "127.0.0.1"):
    try:
        print(socket.getaddrinfo(host, 443, flags=socket.AI_NUMERICHOST)[0][4][0])
    except socket.gaierror as error:
        print(error.strerror)
"""


@pytest.mark.parametrize("environment", [None, {}, {"PYTHONPATH": "/nonexistent"}])
def test_a_subprocess_cannot_resolve_a_cloud(environment: dict[str, str] | None) -> None:
    done = subprocess.run([sys.executable, "-c", RESOLVE], env=environment, capture_output=True, text=True, check=True)
    assert done.stdout.splitlines() == [REASON, REASON, REASON, "127.0.0.1"]
