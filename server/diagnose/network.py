"""Checks DNS names, ports and connectivity to each peer."""

import socket
import ssl
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

from holdfast.cluster.peer.frames import CALL_FRAME_BYTES_MAX, FrameDecoder
from holdfast.cluster.peer.session import Opening
from holdfast.cluster.peer.tls import Kind, PeerTls, load_contexts
from holdfast.common.file_kinds import exists
from holdfast.common.tls import client_context
from holdfast.proto.errors import FailedPrecondition
from holdfast.server.config import binds, parse_address
from holdfast.server.diagnose.finding import Context, Finding, Peer, Result, failed, passed, warned


def check_names(context: Context) -> Iterator[Finding]:
    """Check that every advertised address resolves, and that no two resolve to the same IP address and port."""
    config = context.config
    dialled = {
        "api.advertise": config.api.advertise,
        "cluster.advertise": config.cluster.advertise,
        **{f"{peer.node_id}, api": peer.api_address for peer in context.peers},
        **{f"{peer.node_id}, cluster": peer.cluster_address for peer in context.peers},
    }
    owners: dict[tuple[str, int], str] = {}
    for what, text in dialled.items():
        endpoints = resolve(text)
        check = f"dns.{text}"
        if isinstance(endpoints, str):
            yield failed(check, f"{text} ({what}) does not resolve: {endpoints}", "correct the name, DNS or /etc/hosts")
            continue
        duplicate = next((owners[endpoint] for endpoint in endpoints if endpoint in owners), None)
        owners.update(dict.fromkeys(endpoints, what))
        if duplicate is not None:
            yield failed(
                check, f"{text} ({what}) and {duplicate} are the same address", "give each port its own address"
            )
        else:
            yield passed(check, f"{what} is {', '.join(sorted({host for host, _ in endpoints}))}")


def resolve(address: str) -> set[tuple[str, int]] | str:
    """Return the (IP address, port) pairs for host:port, or an error message."""
    host, port = parse_address(address)
    try:
        results = socket.getaddrinfo(host, port, type=socket.SOCK_STREAM)
    except OSError as error:
        return error.strerror or type(error).__name__
    return {(str(endpoint[0]), int(endpoint[1])) for _, _, _, _, endpoint in results}


def check_ports(context: Context) -> Iterator[Finding]:
    """Check that each port is free, or in use if the node is running."""
    for field, text in binds(context.config).items():
        yield check_port(field, text, running=context.running)


def check_port(field: str, bind: str, *, running: bool) -> Finding:
    """Check one listen address. running: whether the node is running, in which case the port must be in use."""
    check, (host, port) = f"port.{field}", parse_address(bind)
    try:
        family, kind, _, _, endpoint = socket.getaddrinfo(host, port, type=socket.SOCK_STREAM, flags=socket.AI_PASSIVE)[
            0
        ]
        with socket.socket(family, kind) as sock:
            sock.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
            sock.bind(endpoint)
    except OSError as error:
        if running:
            return passed(check, f"{bind} is in use, and the node is running")
        remedy = f"stop the process that listens on the port (ss -ltnp), or change {field}"
        return failed(check, f"{bind} cannot be bound: {error.strerror or error}", remedy)
    if running:
        remedy = "check the node's log; its configuration may have changed since it started"
        return warned(check, f"{bind} is free, although the node runs", remedy)
    return passed(check, f"{bind} is free")


def check_peers(context: Context) -> Iterator[Finding]:
    """Check that each peer's ports respond, present a trusted certificate and accept this node's certificate."""
    config, tls = context.config, context.config.cluster.tls
    if config.cluster.secret_file and not exists(Path(tls.cert_file)):
        yield warned("peer.tls", "the node has not issued its peer certificate yet", "start the node, and check again")
        return
    try:
        contexts = load_contexts(PeerTls(Path(tls.cert_file), Path(tls.key_file), Path(tls.ca_file)), config.node_id)
    except FailedPrecondition as error:
        yield failed("peer.tls", error.message, "see the findings on certificates")
        return
    if not context.peers and not (context.running and context.own_status.members):
        remedy = "check again once the node runs and has joined: it then reports its links to all members"
        yield warned("peer.members", "the configuration lists no other members, so no peer was checked", remedy)
    for peer in context.peers:
        findings = (
            check_peer(peer, contexts.clients[Kind.CALL], context.timeout_s, join=not context.running),
            *(
                []
                if config.api.tls_disable
                else [check_client_port(peer, Path(config.api.tls.ca_file), context.timeout_s)]
            ),
        )
        for finding in findings:
            early = finding.unreached and not context.started_before
            yield replace(finding, result=Result.WARN, remedy=_NOT_YET) if early else finding


_NOT_YET = "expected before the first start, if that node is not up yet; otherwise check the address and firewalls"


def check_peer(peer: Peer, context: ssl.SSLContext, timeout_s: float, *, join: bool) -> Finding:
    """Check the TLS handshake with a peer port and the name in the peer's certificate.

    join: also open a session, to test whether the peer accepts this node. Must be false while the node is running,
        because a new session replaces the existing one.
    """
    check, address = f"peer.{peer.node_id}.cluster", peer.cluster_address
    context.set_alpn_protocols([Kind.CALL.value] if join else [])
    try:
        with (
            socket.create_connection(parse_address(address), timeout_s) as sock,
            context.wrap_socket(sock, server_hostname=parse_address(address).host) as secure,
        ):
            names = [value for part in _subject(secure) for key, value in part if key == "commonName"]
            if names != [peer.node_id]:
                remedy = "correct the address, or the peer's certificate"
                return failed(check, f"at {address} is {', '.join(names)}, not {peer.node_id}", remedy)
            if not join:
                return passed(check, f"{address} is {peer.node_id}")
            return judge_opening(check, address, _opening(secure))
    except (OSError, ValueError) as error:
        return _unreached(check, address, error)


def judge_opening(check: str, address: str, opening: Opening | None) -> Finding:
    """Evaluate the peer's response to a new session. `opening` is None if the peer closed the connection silently,
    which is how TLS 1.3 rejects a client certificate.
    """
    if opening is None:
        detail = f"{address} does not accept this node's certificate"
        return failed(
            check, detail, "issue this node's certificate with the CA that the peer trusts, and compare the clocks"
        )
    if opening is Opening.NOT_A_MEMBER:
        detail = f"{address} does not know this node as a member"
        return warned(
            check, detail, "for a new node, run holdfast operator raft join; otherwise compare the member lists"
        )
    return passed(check, f"{address} accepts this node's certificate")


def _opening(secure: ssl.SSLSocket) -> Opening | None:
    decoder = FrameDecoder(limit=CALL_FRAME_BYTES_MAX)
    try:
        while part := secure.recv(4096):
            for payload in decoder.feed(part):
                return Opening(payload[:1])
    except TimeoutError:
        raise
    except OSError:
        pass  # the connection was reset
    return None


def check_client_port(peer: Peer, ca_file: Path, timeout_s: float) -> Finding:
    """Check the TLS handshake with a peer's API port, verifying the host name as a client does."""
    check, (host, port) = f"peer.{peer.node_id}.api", parse_address(peer.api_address)
    try:
        context = client_context(cafile=ca_file)
        context.set_alpn_protocols(["h2"])
        with socket.create_connection((host, port), timeout_s) as sock, context.wrap_socket(sock, server_hostname=host):
            return passed(check, f"{peer.api_address} has a certificate for {host}")
    except (OSError, ValueError) as error:
        return _unreached(check, peer.api_address, error)


def _unreached(check: str, address: str, error: Exception) -> Finding:
    """Return the finding for a port that is unreachable or fails the TLS handshake."""
    answered = isinstance(error, ssl.SSLError | ValueError)
    return replace(failed(check, f"{address}: {_reason(error)}", _remedy(error)), unreached=not answered)


def _subject(secure: ssl.SSLSocket) -> tuple[tuple[tuple[str, str], ...], ...]:
    certificate = secure.getpeercert() or {}
    return certificate.get("subject", ())  # type: ignore[return-value]


def _reason(error: Exception) -> str:
    if isinstance(error, ssl.SSLCertVerificationError):
        return f"its certificate is not accepted: {error.verify_message}"
    if isinstance(error, ssl.SSLError):
        return f"TLS fails: {error.reason}"
    if isinstance(error, TimeoutError):
        return "timed out"
    return str(getattr(error, "strerror", None) or type(error).__name__)


def _remedy(error: Exception) -> str:
    if isinstance(error, ssl.SSLError):
        return "issue the peer's certificate with the cluster CA, for the address in use; compare the clocks"
    if isinstance(error, ConnectionRefusedError):
        return f"start that node, or correct its address; {_UNLESS_REMOVED}"
    return f"check the address, and the routes and firewalls between the two hosts; {_UNLESS_REMOVED}"


_UNLESS_REMOVED = "no action needed if the node is no longer a member (holdfast operator members)"
"""The note for a peer that does not respond: the configuration still lists founding members after their removal."""
