"""Makes the default endpoints of clouds, and their metadata services, unresolvable in this Python process.

`no_clouds.py` puts this folder on PYTHONPATH. A proxy variable would not do, because a node ignores it. Every
interpreter imports this module at startup, so it imports nothing that is slow or that a test expects to be absent.
"""

import _socket
import os

_DOMAINS = """
    amazonaws.com amazonaws.com.cn api.aws googleapis.com google.com google.internal metadata.goog github.com
    microsoft.com microsoft.us microsoftonline.com microsoftonline.us azure.com azure.net windows.net
    usgovcloudapi.net chinacloudapi.cn
""".split()  # noqa: SIM905
_SUFFIXES = tuple(f".{domain}" for domain in _DOMAINS)
_METADATA = ("169.254.", "fd00:ec2:", "fd20:ce:", "168.63.129.16", "100.100.100.200")

REASON = "tests do not contact clouds"

_resolve = _socket.getaddrinfo


def _resolve_unless_cloud(host, *more, **named):
    name = (host.decode() if isinstance(host, bytes) else host or "").lower().rstrip(".")
    if f".{name}".endswith(_SUFFIXES) or name.startswith(_METADATA):
        raise _socket.gaierror(_socket.EAI_NONAME, REASON)
    return _resolve(host, *more, **named)


_socket.getaddrinfo = _resolve_unless_cloud  # HTTP clients call it for literal addresses too

if "COVERAGE_PROCESS_CONFIG" in os.environ and __name__ == "sitecustomize":  # a process below `make coverage`
    import coverage_on_kill

    coverage_on_kill.install()
