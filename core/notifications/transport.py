"""One attempt to send a message. Its error is always our own text: a library's may quote the URL or the receiver."""

import re
from collections.abc import Mapping
from datetime import UTC, datetime
from email.utils import parsedate_to_datetime
from functools import partial
from urllib.parse import urlsplit

from holdfast.common import http
from holdfast.common.network.errors import LookupFailed, LookupTimedOut
from holdfast.common.proxy import Proxy, node_proxy
from holdfast.core.notifications import payloads
from holdfast.core.notifications.destinations import allows_address, allows_unresolved, allows_url, is_proxied
from holdfast.core.notifications.messages import Message
from holdfast.core.notifications.records import Destinations, Subscription
from holdfast.core.notifications.retries import Result
from holdfast.core.outbound import http_calls
from holdfast.core.outbound.attempts import CircuitOpen, is_caused_by
from holdfast.core.outbound.tls_contexts import TlsSettings, shared_context

TIMEOUT_S = 30.0

HOST_NOT_ALLOWED = "the URL's host and port are not in allowed_hosts: see `holdfast notification allow`"
ADDRESS_NOT_ALLOWED = "the host's address is neither public nor in allowed_networks: see `holdfast notification allow`"
TIMED_OUT = "the receiver did not respond in time"

_SECONDS = re.compile(r"[0-9]+(\.[0-9]+)?")

_RESPONSE_BYTES_MAX = 16 * 1024


def post(
    subscription: Subscription,
    destinations: Destinations,
    message: Message,
    cluster_name: str,
    now: datetime,
    timeout_s: float,
) -> Result:
    """Send a message. Blocks."""
    body = payloads.build_body(subscription, message, cluster_name)
    headers = payloads.build_headers(subscription, message, body, now)
    if subscription.authorization:
        headers["Authorization"] = subscription.authorization
    if not allows_url(destinations, subscription.url):
        return Result(HOST_NOT_ALLOWED)
    return exchange(subscription, destinations, headers, body, timeout_s)


def exchange(
    subscription: Subscription, destinations: Destinations, headers: Mapping[str, str], body: bytes, timeout_s: float
) -> Result:
    """Do the network's part of `post`."""
    url = subscription.url
    is_marked = is_proxied(destinations, url)
    available = find_proxy(url)
    proxy = available if is_marked else None
    if proxy is not None and not allows_unresolved(destinations, _find_hostname(url)):
        return Result(ADDRESS_NOT_ALLOWED)
    allows = partial(allows_address, destinations) if proxy is None else _allows_proxy_address
    try:
        response = http_calls.request(
            "POST",
            url,
            limits=http.Limits(timeout_s, _RESPONSE_BYTES_MAX, idle_s=timeout_s, truncate=True),
            body=body,
            headers=headers,
            tls=shared_context(TlsSettings(subscription.ca_cert)),
            proxy=proxy,
            credentials=",".join(destinations.networks),  # no connection is reused under other rules
            is_repeatable=True,
            restriction=http_calls.Restriction(f"subscription {subscription.name}", allows),
        )
    except http.HttpError as error:
        return Result(_explain(error, is_marked=is_marked, has_proxy=available is not None), error.was_sent)
    return read_response(response.status, response.headers.get("Retry-After", ""))


def find_proxy(url: str) -> Proxy | None:
    """Return this node's outbound proxy, unless it has none or exempts the URL's host."""
    proxy = node_proxy()
    return None if proxy is None or proxy.server_for("https", _find_hostname(url)) is None else proxy


def read_response(status: int, retry_after: str = "") -> Result:
    """Return the result for a response's status and its `Retry-After` header."""
    if 200 <= status < 300:
        return Result(was_sent=True, status=status)
    advice = ", and redirects are not followed" if 300 <= status < 400 else ""
    error = f"the receiver responded with status {status:d}{advice}"
    return Result(error, was_sent=True, status=status, retry_after=_parse_retry_after(retry_after.strip()))


def _parse_retry_after(text: str) -> float | datetime:
    if _SECONDS.fullmatch(text):
        return float(text)
    try:
        moment = parsedate_to_datetime(text)
    except ValueError, OverflowError:
        return 0.0
    return moment if moment.tzinfo else moment.replace(tzinfo=UTC)


def _explain(error: http.HttpError, *, is_marked: bool, has_proxy: bool) -> str:
    if isinstance(error, http.AddressNotAllowed):
        return ADDRESS_NOT_ALLOWED
    if isinstance(error, http.UntrustedCertificate):
        return "the receiver's certificate has expired, names another host, or needs its CA in ca_cert"
    if isinstance(error, CircuitOpen):
        return "the latest attempts timed out: try again in a few seconds"
    if error.was_sent:
        return TIMED_OUT if isinstance(error, http.TimedOut) else "the connection ended without a valid response"
    if is_marked and has_proxy:
        return f"the connection through outbound_proxy failed: {error}"  # it quotes no name and no response
    if is_caused_by(error, LookupTimedOut):
        cause = "the name server did not resolve the host in time"
    elif is_caused_by(error, LookupFailed):
        cause = "the host's name cannot be resolved"
    else:
        outcome = "timed out" if isinstance(error, http.TimedOut) else "failed"
        cause = f"the connection {outcome}: check the receiver and the firewalls"
    if is_marked:
        return f"{cause}. The host is in proxied_hosts, but the leader has no outbound_proxy for it"
    return f"{cause}. To use outbound_proxy, add the host to proxied_hosts" if has_proxy else cause


def _find_hostname(url: str) -> str:
    return urlsplit(url).hostname or ""


def _allows_proxy_address(_address: str) -> bool:
    """The node's operator has chosen the proxy, so it may have any address."""
    return True
