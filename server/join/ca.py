"""`sys/cluster-ca`: the CA key that signs the certificates of joining nodes."""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass

from cryptography import x509

from holdfast.cluster.raft.consensus import Member
from holdfast.common.certificates.x509_loading import load_pem_certificates
from holdfast.core.plugin import HandlerContext, Operation, OperationSpec, PathSpec, Response, StorageView
from holdfast.core.plugin.fields import Field, Text
from holdfast.core.plugin.helpers.times import rfc3339
from holdfast.core.plugin.presentation import Format
from holdfast.proto.errors import FailedPrecondition, InvalidArgument
from holdfast.server.certificates.pki import Authority
from holdfast.server.join import join_token
from holdfast.server.join.records import CA, StoredCa, decode, encode


@dataclass
class JoinEnvironment:
    """The information about the local node that the join paths need. The CAs change when they are reloaded.

    cluster_ca: the CAs that authenticate peers (PEM).
    api_ca: the CA in the API bundle that directly signed the API certificate, or None.
    members: returns the cluster's members as known to this node.
    api_uses_tls: whether the advertised listener uses TLS.
    """

    cluster_name: str
    cluster_ca: bytes
    api_ca: x509.Certificate | None
    members: Callable[[], Sequence[Member]]
    api_uses_tls: bool = True

    def trusts(self, authority: Authority) -> bool:
        """Return whether the nodes accept the peer certificates that a CA signs."""
        trusted = map(join_token.fingerprint, load_pem_certificates(self.cluster_ca))
        return join_token.fingerprint(authority.certificate) in trusted

    async def signing_authority(self, view: StorageView) -> Authority:
        """Return the imported CA. Raises FailedPrecondition if there is none, or if it has been replaced."""
        authority = await stored_authority(view)
        if not self.trusts(authority):
            raise FailedPrecondition(
                "the imported CA is no longer in cluster.tls.ca_file, so a node with a certificate from it could not"
                " join: import the current CA with holdfast operator pki import-ca"
            )
        return authority


class CaPaths:
    """Serves `sys/cluster-ca`, which manages the CA key that signs the certificates of joining nodes."""

    type = "cluster-ca"
    help = "The CA that signs the certificates of nodes that join with a join token."
    sole_routes = ("",)

    def __init__(self, environment: JoinEnvironment) -> None:
        self._environment = environment

    def paths(self) -> Sequence[PathSpec]:
        parameters: Mapping[str, Field] = {
            "certificate": Text("The CA's certificate (PEM).", bytes_max=65_536, value_format=Format.MULTILINE),
            "private_key": Text(
                "The CA's unencrypted private key (PEM).", bytes_max=65_536, secret=True, value_format=Format.MULTILINE
            ),
        }
        return (
            PathSpec(
                "",
                {
                    Operation.READ: OperationSpec(
                        self._read, "Read the CA that the cluster can sign node certificates with."
                    ),
                    Operation.UPDATE: OperationSpec(self._import, "Import the cluster's CA.", parameters),
                    Operation.DELETE: OperationSpec(self._delete, "Delete the CA's private key."),
                },
                "The CA that signs the certificates of nodes that join with a join token.",
                sudo=True,
            ),
        )

    async def _read(self, ctx: HandlerContext, view: StorageView) -> Response:
        certificate = (await stored_authority(view)).certificate
        return Response(
            data={
                "subject": certificate.subject.rfc4514_string(),
                "fingerprint": join_token.fingerprint(certificate).hex(),
                "not_after": rfc3339(certificate.not_valid_after_utc),
            }
        )

    async def _import(self, ctx: HandlerContext, view: StorageView) -> Response:
        ca = StoredCa(
            certificate=ctx.data["certificate"].encode(),
            private_key=ctx.data["private_key"].encode(),
        )
        authority = Authority.load(ca.certificate, ca.private_key, "as it was given")
        if not authority.is_ca:
            raise InvalidArgument("the certificate is not a CA certificate", field="certificate")
        if not self._environment.trusts(authority):
            raise FailedPrecondition(
                "this CA is not among those that the nodes trust (cluster.tls.ca_file): a node with a certificate from "
                "it could not join"
            )
        view.put(CA, encode(ca))
        return Response(data={"fingerprint": join_token.fingerprint(authority.certificate).hex()})

    async def _delete(self, ctx: HandlerContext, view: StorageView) -> Response:
        view.delete(CA)
        return Response()


async def stored_authority(view: StorageView) -> Authority:
    stored = await view.get(CA)
    if stored is None:
        raise FailedPrecondition(
            "the cluster cannot sign certificates because the CA key was not imported: run holdfast operator"
            " pki import-ca"
        )
    ca = decode(stored, StoredCa)
    return Authority.load(ca.certificate, ca.private_key, "as it is stored")
