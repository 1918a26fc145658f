"""The paths `sys/cluster-ca`, `sys/join-token`, `sys/join-node` and `sys/join`. See "Joining by token" in DESIGN.md."""

from collections.abc import Mapping, Sequence
from datetime import timedelta
from typing import Any

from cryptography.hazmat.primitives.serialization import Encoding

from holdfast.core.mounts.router import SystemMount
from holdfast.core.plugin import HandlerContext, IfEmpty, Operation, OperationSpec, PathSpec, Response, StorageView
from holdfast.core.plugin.fields import Boolean, Duration, Field, Text
from holdfast.core.plugin.helpers.times import rfc3339
from holdfast.core.plugin.names import all_names
from holdfast.core.plugin.presentation import Format
from holdfast.proto.errors import FailedPrecondition, InvalidArgument, NotFound, Overloaded, PermissionDenied
from holdfast.server.certificates.pki import NODE_DAYS
from holdfast.server.config import parse_address
from holdfast.server.join import join_token
from holdfast.server.join.ca import CaPaths, JoinEnvironment
from holdfast.server.join.fields import (
    Hosts,
    address_of,
    as_compared,
    is_ip,
    is_loopback,
    node_id_of,
    public_key_of,
    secret_of,
)
from holdfast.server.join.records import NODES, PREFIX, TOKENS, StoredNode, StoredToken, decode, encode

TTL_S_DEFAULT, TTL_S_MAX = 3600, 7 * 86_400
"""The default and maximum TTL of a join token, in seconds."""

TOKENS_MAX = 256
"""The maximum number of stored join tokens, including used and expired tokens that are still retained."""

KEPT = timedelta(days=1)
"""How long an expired token is retained, so that a late caller gets a specific error."""

CSR_BYTES_MAX = 4096

REDEEMED: Mapping[str, Field] = {
    "secret": Text("The join token's secret.", secret=True),
    "node_id": Text("The new node's id."),
    "certificate_request": Text(
        "The node's CSR (PKCS #10), as base64-encoded DER.", bytes_max=2 * CSR_BYTES_MAX, value_format=Format.MULTILINE
    ),
    "cluster_address": Text("The address at which other nodes reach the new node, host:port."),
    "api_address": Text("The address at which clients reach the new node, host:port."),
}
"""The parameters for redeeming a join token."""


def join_mounts(environment: JoinEnvironment) -> Sequence[SystemMount]:
    """Return the system mounts for joining."""
    ca, tokens, nodes, join = CaPaths(environment), _Tokens(environment), _Nodes(environment), _Join(environment)
    return [
        SystemMount("sys/cluster-ca/", ca, PREFIX),
        SystemMount("sys/join-token/", tokens, PREFIX),
        SystemMount("sys/join-node/", nodes, PREFIX),
        SystemMount("sys/join/", join, PREFIX),
    ]


class _Tokens:
    """Serves `sys/join-token`, which creates, lists and revokes the tokens with which new nodes join."""

    type = "join-token"
    help = "Join tokens for new nodes."
    sole_routes = ("", "{id}")

    def __init__(self, environment: JoinEnvironment) -> None:
        self._environment = environment

    def paths(self) -> Sequence[PathSpec]:
        parameters: Mapping[str, Field] = {
            "ttl": Duration("The join token's TTL. Default: one hour."),
            "node_id": Text("The only node id that may use the join token."),
            "hosts": Hosts(
                "The only host names and IP addresses that the node's certificate may include.",
                if_empty=IfEmpty.EVERYTHING,
            ),
            "voter": Boolean("Whether the node becomes a voter once it has caught up.", default=True),
            "share_keys": Boolean("Whether other members may send the root key to the node.", default=False),
        }
        create = OperationSpec(self._create, "Create a join token.", parameters)
        return (
            PathSpec(
                "",
                {Operation.UPDATE: create, Operation.LIST: OperationSpec(self._list, "List the ids of join tokens.")},
                "Single-use tokens with which new nodes join the cluster.",
                sudo=True,
            ),
            PathSpec(
                "{id}",
                {
                    Operation.READ: OperationSpec(
                        self._read, "Read a join token's restrictions, and which node used it."
                    ),
                    Operation.DELETE: OperationSpec(self._revoke, "Revoke a join token."),
                },
                "A join token.",
                captures={"id": "The join token's id, as shown in the list."},
                sudo=True,
            ),
        )

    async def _create(self, ctx: HandlerContext, view: StorageView) -> Response:
        if not self._environment.api_uses_tls:
            raise FailedPrecondition(f"this node's API listener has tls_disable, and {join_token.TLS_REQUIRED}")
        authority = self._environment.api_ca
        if authority is None:
            raise FailedPrecondition(
                "the API certificate (api.tls) was not signed directly by a CA in api.tls.ca_file, so a new"
                " node could not identify this cluster by a CA fingerprint: add the CA to that file, or join"
                " the node manually"
            )
        await self._environment.signing_authority(view)  # raises if the token could not be redeemed
        await self._purge_old_tokens(ctx, view)
        ttl_s = ctx.data["ttl"] or TTL_S_DEFAULT
        if ttl_s > TTL_S_MAX:
            raise InvalidArgument(f"a join token's TTL is at most {TTL_S_MAX // 86_400} days", field="ttl")
        record = StoredToken(
            created=ctx.now,
            expires=ctx.now + timedelta(seconds=ttl_s),
            node_id=node_id_of(ctx.data["node_id"], empty_ok=True),
            hosts=ctx.data["hosts"],
            voter=ctx.data["voter"],
            share_keys=ctx.data["share_keys"],
        )
        addresses = tuple(m.api_address for m in self._environment.members())[: join_token.ADDRESSES_MAX]
        secret = ctx.random_bytes(join_token.SECRET_BYTES)
        name = join_token.secret_id(secret)
        view.put(f"{TOKENS}/{name}", encode(record))
        token = join_token.JoinToken(join_token.fingerprint(authority), addresses, secret)
        return Response(
            data={"join_token": join_token.encode(token), "addresses": list(addresses), **_token_response(name, record)}
        )

    async def _purge_old_tokens(self, ctx: HandlerContext, view: StorageView) -> None:
        """Delete tokens past their retention period. Raises Overloaded if too many tokens remain."""
        kept = 0
        for name in await view.list(TOKENS, limit=2 * TOKENS_MAX):
            stored = await view.get(f"{TOKENS}/{name}")
            if stored is not None and decode(stored, StoredToken).expires + KEPT < ctx.now:
                view.delete(f"{TOKENS}/{name}")
            else:
                kept += 1
        if kept >= TOKENS_MAX:
            raise Overloaded(f"the limit of {kept} stored join tokens is reached: revoke some of them")

    async def _list(self, ctx: HandlerContext, view: StorageView) -> Response:
        return Response(data={"keys": await all_names(view, TOKENS)})

    async def _read(self, ctx: HandlerContext, view: StorageView) -> Response:
        name = ctx.fields["id"]
        return Response(data=_token_response(name, await _token(view, name)))

    async def _revoke(self, ctx: HandlerContext, view: StorageView) -> Response:
        await _token(view, ctx.fields["id"])
        view.delete(f"{TOKENS}/{ctx.fields['id']}")
        return Response()


class _Nodes:
    """Serves `sys/join-node`, which manages the records of the nodes that were admitted to the cluster."""

    type = "join-node"
    help = "The nodes that were admitted to the cluster."
    sole_routes = ("", "{node_id}")

    def __init__(self, environment: JoinEnvironment) -> None:
        self._environment = environment

    def paths(self) -> Sequence[PathSpec]:
        trust = OperationSpec(
            self._update,
            "Set whether a node is trusted with the root key.",
            {"share_keys": Boolean("Whether other members may send the root key to the node.", default=False)},
        )
        return (
            PathSpec(
                "",
                {Operation.LIST: OperationSpec(self._list, "List the admitted nodes.")},
                "The admitted nodes.",
                sudo=True,
            ),
            PathSpec(
                "{node_id}",
                {
                    Operation.READ: OperationSpec(self._read, "Read how a node joined."),
                    Operation.UPDATE: trust,
                    Operation.DELETE: OperationSpec(
                        self._delete_node, "Delete a node's record, so that its id can be used with a join token again."
                    ),
                },
                "A node that was admitted: with a join token, manually, or as a founding member.",
                captures={"node_id": "The id of the node."},
                sudo=True,
            ),
        )

    async def _list(self, ctx: HandlerContext, view: StorageView) -> Response:
        return Response(data={"keys": await all_names(view, NODES)})

    async def _node(self, ctx: HandlerContext, view: StorageView) -> StoredNode:
        stored = await view.get(f"{NODES}/{ctx.fields['node_id']}")
        if stored is None:
            raise NotFound("there is no record of a node with this id")
        return decode(stored, StoredNode)

    async def _read(self, ctx: HandlerContext, view: StorageView) -> Response:
        node = await self._node(ctx, view)
        return Response(data={"joined_time": rfc3339(node.joined), "share_keys": node.share_keys})

    async def _update(self, ctx: HandlerContext, view: StorageView) -> Response:
        """Set `share_keys` in a node's record, which says whether members may send the root key to that node.

        The record is created if a current member has none, as happens after restoring another cluster's snapshot.
        """
        node_id = ctx.fields["node_id"]
        stored = await view.get(f"{NODES}/{node_id}")
        if stored is None and all(member.node_id != node_id for member in self._environment.members()):
            raise NotFound("this node id belongs to neither a cluster member nor a previously admitted node")
        joined = ctx.now if stored is None else decode(stored, StoredNode).joined
        view.put(f"{NODES}/{node_id}", encode(StoredNode(joined=joined, share_keys=ctx.data["share_keys"])))
        return Response()

    async def _delete_node(self, ctx: HandlerContext, view: StorageView) -> Response:
        await self._node(ctx, view)
        view.delete(f"{NODES}/{ctx.fields['node_id']}")
        return Response()


class _Join:
    """`sys/join`: redeems a join token. Called through `Core.serve_unauthenticated`: the caller has no other token."""

    type = "join"
    help = "Admits a node that has a join token to the cluster."
    sole_routes = ("",)

    def __init__(self, environment: JoinEnvironment) -> None:
        self._environment = environment

    def paths(self) -> Sequence[PathSpec]:
        return (
            PathSpec(
                "",
                {Operation.UPDATE: OperationSpec(self._redeem, "Redeem a join token.", REDEEMED)},
                "Admits a new node that has a join token.",
                sudo=True,
            ),
        )

    async def _redeem(self, ctx: HandlerContext, view: StorageView) -> Response:
        name = join_token.secret_id(secret_of(ctx.data))
        node_id = node_id_of(ctx.data["node_id"])
        public_key = public_key_of(ctx.data)
        addresses = [address_of(ctx.data, field) for field in ("cluster_address", "api_address")]
        hosts = sorted({address.host for address in addresses})
        record = await self._usable(ctx, view, name, node_id, hosts)
        await self._check_free(ctx, view, node_id, hosts)
        dns, ip = [host for host in hosts if not is_ip(host)], [host for host in hosts if is_ip(host)]
        certificate = (await self._environment.signing_authority(view)).sign_node(
            public_key, node_id, dns_names=dns, ip_addresses=ip, days=NODE_DAYS, now=ctx.now
        )
        used = StoredToken(
            created=record.created,
            expires=record.expires,
            node_id=record.node_id,
            hosts=record.hosts,
            voter=record.voter,
            share_keys=record.share_keys,
            used_by=node_id,
        )
        view.put(f"{TOKENS}/{name}", encode(used))
        view.put(f"{NODES}/{node_id}", encode(StoredNode(joined=ctx.now, share_keys=record.share_keys)))
        return Response(
            data={
                "certificate": certificate.public_bytes(Encoding.PEM).decode(),
                "ca_certificate": self._environment.cluster_ca.decode(),
                "cluster_name": self._environment.cluster_name,
                "voter": record.voter,
            }
        )

    async def _usable(
        self, ctx: HandlerContext, view: StorageView, name: str, node_id: str, hosts: Sequence[str]
    ) -> StoredToken:
        stored = await view.get(f"{TOKENS}/{name}")
        if stored is None:
            raise PermissionDenied("unknown join token: it was revoked, or belongs to another cluster")
        record = decode(stored, StoredToken)
        if record.used_by:
            raise FailedPrecondition(
                f"the join token was used already, by node {record.used_by}. If that node is not yours, the"
                " token has leaked: remove the node from the cluster. Otherwise create a new token"
            )
        if record.expires <= ctx.now:
            raise FailedPrecondition(f"the join token expired at {rfc3339(record.expires)}: create a new one")
        if record.node_id not in ("", node_id):
            raise PermissionDenied(f"the join token is only valid for node {record.node_id}", details={})
        disallowed = [host for host in hosts if record.hosts and host not in record.hosts]
        if disallowed:
            raise PermissionDenied(
                f"the join token does not allow a certificate for {disallowed[0]}, an address of the new node"
            )
        return record

    async def _check_free(self, ctx: HandlerContext, view: StorageView, node_id: str, hosts: Sequence[str]) -> None:
        """Reject an id or host that belongs to a member: the certificate would allow impersonating that member."""
        members = self._environment.members()
        if any(member.node_id == node_id for member in members):
            raise FailedPrecondition(f"{node_id} is a member: choose an id that was never used")
        if await view.get(f"{NODES}/{node_id}") is not None:
            raise FailedPrecondition(
                f"{node_id} was a member before: choose an id that was never used, or remove the old node and"
                " delete its record (holdfast operator raft join-token forget)"
            )
        taken = {address for m in members for address in (m.cluster_address, m.api_address)}
        for field in ("cluster_address", "api_address"):
            if ctx.data[field] in taken:
                raise FailedPrecondition(f"{field} is already used by a member", details={"field": field})
        held = {as_compared(parse_address(address).host) for address in taken}
        if as_compared(node_id) in held:  # the certificate also lists the id as a host name
            raise FailedPrecondition(f"{node_id} is the host of a member: choose another id")
        held |= {as_compared(member.node_id) for member in members}
        for host in hosts:
            if as_compared(host) in held and not is_loopback(host):
                raise FailedPrecondition(f"{host} is the host or the id of a member: use the new node's own host")


async def _token(view: StorageView, name: str) -> StoredToken:
    stored = await view.get(f"{TOKENS}/{name}")
    if stored is None:
        raise NotFound("there is no join token with this id")
    return decode(stored, StoredToken)


def _token_response(name: str, record: StoredToken) -> dict[str, Any]:
    return {
        "id": name,
        "created_time": rfc3339(record.created),
        "expire_time": rfc3339(record.expires),
        "node_id": record.node_id or None,
        "hosts": list(record.hosts),
        "voter": record.voter,
        "share_keys": record.share_keys,
        "used_by": record.used_by or None,
    }
