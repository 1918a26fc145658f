"""Keeps the test process away from the default endpoints of the auth methods and secrets engines.

Generated requests, such as the conformance kit's, can clear an endpoint. Its default then does not resolve.
"""

import re
import socket
from typing import Any

_CLOUD = re.compile(
    r"(.+\.)?(amazonaws\.com(\.cn)?|googleapis\.com|github\.com|microsoft(online)?\.(com|us)|azure\.com"
    r"|usgovcloudapi\.net|chinacloudapi\.cn)\.?"
)

_resolve = socket.getaddrinfo


def _resolve_unless_cloud(host: Any, *more: Any, **named: Any) -> Any:
    if isinstance(host, str) and _CLOUD.fullmatch(host.lower()):
        raise socket.gaierror(socket.EAI_NONAME, "tests do not contact clouds")
    return _resolve(host, *more, **named)


socket.getaddrinfo = _resolve_unless_cloud
