"""Recognizes the requests that a web page makes a browser send, which must not act as the agent."""

import ipaddress

from holdfast.client.agent.proxy.messages import Request, header
from holdfast.client.agent.proxy.settings import ListenerSettings

_LOCAL_DOMAINS = (".localhost", ".local", ".internal", ".svc")
"""Domains that public DNS does not serve."""


def explain_web_page(request: Request, at: ListenerSettings) -> str:
    """Return why a request seems to come from a web page, or "" if it does not."""
    headers = request.headers
    is_from_page = header(headers, "origin") or header(headers, "sec-fetch-site") in ("cross-site", "same-site")
    if is_from_page and header(headers, "x-vault-request") != "true":  # a page of another origin cannot set it
        return 'a web page must not use the agent. A program that sends Origin must add "X-Vault-Request: true"'
    # By resolving its own name to this machine, a page gets the listener's origin, and can set any header. It cannot
    # change Host or remove Accept-Language, and its name would fail the verification of a certificate.
    is_browser = is_from_page or any(name.lower() == "accept-language" for name, _ in headers)
    if is_browser and at.tls is None and not at.path and _is_foreign(header(headers, "host"), at):
        return "a browser must address the agent by its IP address or as localhost, unless the listener uses TLS"
    return ""


def _is_foreign(host_header: str, at: ListenerSettings) -> bool:
    """Return whether a Host header has a name that an attacker's DNS server may have resolved."""
    name = host_header.partition(":")[0].lower()
    if "." not in name or name == at.host.lower() or name.startswith("[") or name.endswith(_LOCAL_DOMAINS):
        return False
    try:
        ipaddress.IPv4Address(name)
    except ValueError:
        return True
    return False
