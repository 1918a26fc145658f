"""One attempt to send a message. Its result is always our own text: a library's may quote the URL or the receiver."""

from __future__ import annotations

from collections.abc import Mapping
from datetime import datetime
from functools import partial

from holdfast.common import http
from holdfast.core.notifications import payloads
from holdfast.core.notifications.destinations import allows_address, allows_url
from holdfast.core.notifications.messages import Message
from holdfast.core.notifications.records import Destinations, Subscription
from holdfast.core.outbound import http_calls
from holdfast.core.outbound.attempts import CircuitOpen
from holdfast.core.outbound.tls_contexts import TlsSettings, shared_context

TIMEOUT_S = 10.0

HOST_NOT_ALLOWED = "the URL's host and port are not in allowed_hosts: see `holdfast notification allow`"
ADDRESS_NOT_ALLOWED = "the host's address is neither public nor in allowed_networks: see `holdfast notification allow`"
TIMED_OUT = "the receiver did not respond in time"

_STATUS = "the receiver responded with status {:d}"

RETRY_LATER = frozenset(map(_STATUS.format, (429, 503)))
"""The results with which a receiver says that it is at fault, and not the message."""

_RESPONSE_BYTES_MAX = 16 * 1024


def post(
    subscription: Subscription, destinations: Destinations, message: Message, now: datetime, timeout_s: float
) -> str:
    """Send a message, and return why that failed, or "". Blocks."""
    body = payloads.build_body(subscription, message)
    headers = payloads.build_headers(subscription, message, body, now)
    if not allows_url(destinations, subscription.url):
        return HOST_NOT_ALLOWED
    return exchange(subscription, destinations, headers, body, timeout_s)


def exchange(
    subscription: Subscription, destinations: Destinations, headers: Mapping[str, str], body: bytes, timeout_s: float
) -> str:
    """Do the network's part of `post`."""
    try:
        status = http_calls.request(
            "POST",
            subscription.url,
            limits=http.Limits(timeout_s, _RESPONSE_BYTES_MAX, idle_s=timeout_s, truncate=True),
            body=body,
            headers=headers,
            tls=shared_context(TlsSettings(subscription.ca_cert)),
            credentials=",".join(destinations.networks),  # no connection is reused under other rules
            is_repeatable=True,
            restriction=http_calls.Restriction(
                f"subscription {subscription.name}", partial(allows_address, destinations)
            ),
        ).status
    except http.AddressNotAllowed:
        return ADDRESS_NOT_ALLOWED
    except http.UntrustedCertificate:
        return "the receiver's certificate has expired, names another host, or needs its CA in ca_cert"
    except (http.TimedOut, CircuitOpen):
        return TIMED_OUT
    except http.HttpError:
        return "the connection failed: check the receiver, its name and the firewalls"
    if 200 <= status < 300:
        return ""
    advice = ", and redirects are not followed" if 300 <= status < 400 else ""
    return _STATUS.format(status) + advice
