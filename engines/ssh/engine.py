"""The SSH engine's paths: an authority, roles, and the certificates that they sign. Passwords are in `passwords.py`.

ca             the authority (`Authority`)
roles/<name>   a role (`role.Role`, `passwords.PasswordRole`)
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any, TypeVar

import msgspec

from holdfast.core.plugin import (
    Boolean,
    Duration,
    Field,
    HandlerContext,
    Integer,
    Operation,
    OperationSpec,
    PathSpec,
    RawBody,
    Response,
    StorageView,
    Text,
    Texts,
)
from holdfast.core.plugin.folder import Folder
from holdfast.core.plugin.forms import Metadata
from holdfast.core.plugin.leasing import LeaseContext
from holdfast.core.plugin.names import all_names, paced
from holdfast.core.plugin.records import find, save
from holdfast.engines.ssh import keys, passwords
from holdfast.engines.ssh.passwords import PasswordRole
from holdfast.engines.ssh.role import HOST, KEY_ID, MEMBERS, USER, Role, extensions, made, options, principals, seconds
from holdfast.proto.errors import FailedPrecondition, InvalidArgument, NotFound

_PEM_BYTES_MAX = 16 * 1024

_KEY_TYPE = Text("The type of the new key.", choices=keys.KEY_TYPES)
_KEY_BITS = Integer("The key size in bits, for key types that have several sizes.", maximum=16384, default=0)
_AUTHORITY: Mapping[str, Field] = {
    "generate_signing_key": Boolean("Generate the CA key. Otherwise send it in private_key."),
    "private_key": Text("An existing CA private key to import.", bytes_max=_PEM_BYTES_MAX, secret=True),
    "public_key": Text("The CA public key. Optional: it is derived from private_key.", bytes_max=_PEM_BYTES_MAX),
    "key_type": _KEY_TYPE,
    "key_bits": _KEY_BITS,
}
_CERTIFICATE: Mapping[str, Field] = {
    "valid_principals": Texts("The user names or host names for which the certificate is valid."),
    "cert_type": Text("The certificate type. Defaults to user.", choices=(USER, HOST)),
    "ttl": Duration("The validity period of the certificate."),
    "key_id": Text("The key id of the certificate, which sshd logs.", bytes_max=1024),
    "critical_options": Metadata("Critical options, such as force-command and source-address."),
    "extensions": Metadata("Extensions, such as permit-pty."),
}
_SIGN = {
    "public_key": Text("The public key to sign, as in a .pub file.", bytes_max=_PEM_BYTES_MAX, required=True),
    **_CERTIFICATE,
}
_ISSUE = {**_CERTIFICATE, "key_type": _KEY_TYPE, "key_bits": _KEY_BITS}
_ROLE: Mapping[str, Field] = {
    "key_type": Text(
        "ca for a role that signs certificates, or otp for a role that generates one-time passwords.",
        choices=("ca", "otp"),
        required=True,
    ),
    **MEMBERS,
    **passwords.MEMBERS,
}


T = TypeVar("T", Role, PasswordRole)


class _Roles(Folder[Role | PasswordRole]):
    async def names(self, ctx: HandlerContext, view: StorageView) -> Response:
        """Their names, and what kind each is of."""
        answer = await super().names(ctx, view)
        names = (answer.data or {})["keys"]
        kinds = {name: await find(view, f"roles/{name}", self.kind) async for name in paced(names)}
        info = {name: {"key_type": _kind(role)} for name, role in kinds.items()}
        return msgspec.structs.replace(answer, data={**(answer.data or {}), "key_info": info})

    def shown(self, name: str, record: Role | PasswordRole) -> dict[str, Any]:  # noqa: ARG002
        """As Vault has it."""
        return {"key_type": _kind(record), **_shown(record)}


_EITHER: Any = Role | PasswordRole
_ROLES = _Roles("roles", _EITHER, name="The name of the role.", capture="role")


class Authority(msgspec.Struct, frozen=True, kw_only=True):
    """What signs. private: PKCS #8. public: a line, as in authorized_keys."""

    format: int = 1
    private: bytes
    public: str

    def __repr__(self) -> str:
        return "<Authority>"


class SshEngine:
    """Stateless: everything is in the view."""

    type = "ssh"
    help = "SSH certificates and one-time passwords, compatible with Vault's SSH engine."

    def paths(self) -> Sequence[PathSpec]:
        """See Engine."""
        return (
            PathSpec(
                "config/ca",
                {
                    Operation.READ: OperationSpec(self.read_authority, "Read the CA public key."),
                    Operation.UPDATE: OperationSpec(self.make_authority, "Generate or import the CA key.", _AUTHORITY),
                    Operation.DELETE: OperationSpec(self.delete_authority, "Delete the CA key."),
                },
                "The CA that signs SSH certificates.",
            ),
            PathSpec(
                "public_key",
                {
                    Operation.READ: OperationSpec(
                        self.public_key, "Read the CA public key as plain text, for TrustedUserCAKeys."
                    )
                },
                "The CA public key. Requires no token.",
                unauthenticated=True,
            ),
            *_ROLES.record_paths(
                OperationSpec(self.write_role, "Create or replace a role.", _ROLE),
                "A role: the rules for certificates or one-time passwords.",
            ),
            PathSpec(
                "sign/{role}",
                {Operation.UPDATE: OperationSpec(self.sign, "Sign a public key.", _SIGN, in_turn=False, reads=True)},
                "Signs SSH public keys.",
                captures=_ROLES.captures,
            ),
            PathSpec(
                "issue/{role}",
                {
                    Operation.UPDATE: OperationSpec(
                        self.issue, "Generate a key pair and sign its public key.", _ISSUE, in_turn=False, reads=True
                    )
                },
                "Issues SSH certificates with new key pairs.",
                captures=_ROLES.captures,
            ),
            PathSpec(
                "creds/{role}",
                {
                    Operation.UPDATE: OperationSpec(
                        self.password, "Generate a one-time password.", passwords.CREDENTIAL, in_turn=False, writes=True
                    )
                },
                "One-time passwords for a server.",
                captures=_ROLES.captures,
            ),
            PathSpec(
                "verify",
                {
                    Operation.UPDATE: OperationSpec(
                        passwords.verify,
                        "Verify and consume a one-time password, and return its user and server.",
                        passwords.VERIFY,
                    )
                },
                "The endpoint at which servers verify one-time passwords.",
                unauthenticated=True,
            ),
            PathSpec(
                "lookup",
                {
                    Operation.UPDATE: OperationSpec(
                        self.lookup, "List the OTP roles that cover an IP address.", passwords.LOOKUP, reads=True
                    )
                },
                "Finds the roles that generate one-time passwords for a server.",
            ),
        )

    revokes_in_view = True

    async def revoke(self, context: LeaseContext, view: StorageView) -> None:
        """End a password that was not used."""
        view.delete(context.private["otp"])

    # --- the authority

    async def read_authority(self, ctx: HandlerContext, view: StorageView) -> Response:  # noqa: ARG002
        """Its public key."""
        return Response(data={"public_key": (await _authority(view)).public})

    async def public_key(self, ctx: HandlerContext, view: StorageView) -> Response:  # noqa: ARG002
        """The same as text."""
        try:
            authority = await _authority(view)
        except InvalidArgument:
            raise NotFound("no CA is configured") from None
        return Response(raw=RawBody(content_type="text/plain", body=f"{authority.public}\n".encode()))

    async def make_authority(self, ctx: HandlerContext, view: StorageView) -> Response:
        """Make it, or bring its key."""
        data = ctx.data
        if await view.get("ca") is not None:
            raise FailedPrecondition(
                "a CA is already configured: delete it first, if no server needs to trust it any more"
            )
        if data["private_key"]:
            private = await ctx.compute(keys.read_private, data["private_key"])
        elif data["generate_signing_key"] is False:
            raise InvalidArgument("private_key is missing: send one, or set generate_signing_key", field="private_key")
        else:
            private = await ctx.compute(keys.new_key, data["key_type"] or "rsa", data["key_bits"])
        authority = Authority(private=private, public=keys.public_of(private))
        if data["public_key"] and keys.line_of(keys.read_public(data["public_key"])) != authority.public:
            raise InvalidArgument("public_key does not match private_key", field="public_key")
        save(view, "ca", authority)
        return Response(data=None if data["private_key"] else {"public_key": authority.public})

    async def delete_authority(self, ctx: HandlerContext, view: StorageView) -> Response:  # noqa: ARG002
        """Delete it, if there is one."""
        view.delete("ca")
        return Response()

    # --- roles

    async def write_role(self, ctx: HandlerContext, view: StorageView) -> Response:
        """Make a role anew."""
        role = made(ctx.data) if ctx.data["key_type"] == "ca" else passwords.role_of(ctx.data)
        _ROLES.save(ctx, view, role)
        return Response()

    # --- one-time passwords

    async def password(self, ctx: HandlerContext, view: StorageView) -> Response:
        """A one-time password for a server."""
        return await passwords.password(ctx, view, await _role(ctx, view, PasswordRole))

    async def lookup(self, ctx: HandlerContext, view: StorageView) -> Response:
        """The roles that give passwords for a server."""
        ip, found = passwords.address(ctx.data["ip"]), []
        async for name in paced(await all_names(view, "roles")):
            role = await find(view, f"roles/{name}", _ROLES.kind)
            if isinstance(role, PasswordRole) and role.serves(ip):
                found.append(name)
        return Response(data={"roles": found})

    # --- certificates

    async def sign(self, ctx: HandlerContext, view: StorageView) -> Response:
        """A certificate for a key."""
        return Response(data=await _signed(ctx, view, await _role(ctx, view, Role), ctx.data["public_key"]))

    async def issue(self, ctx: HandlerContext, view: StorageView) -> Response:
        """A new key with its certificate."""
        role, key_type = await _role(ctx, view, Role), ctx.data["key_type"] or "rsa"
        private = await ctx.compute(keys.new_key, key_type, ctx.data["key_bits"])
        signed = await _signed(ctx, view, role, keys.public_of(private))
        pem = await ctx.compute(keys.pem_of, private)
        return Response(data={**signed, "private_key": pem, "private_key_type": key_type})


async def _signed(ctx: HandlerContext, view: StorageView, role: Role, public_key: str) -> dict[str, Any]:
    """What a role signs of a public key. Raises InvalidArgument."""
    data, kind = ctx.data, ctx.data["cert_type"] or USER
    if not (role.allow_host_certificates if kind == HOST else role.allow_user_certificates):
        raise InvalidArgument(f"the role does not allow {kind} certificates", field="cert_type")
    public = keys.read_public(public_key)
    keys.check_length(public, role.allowed_user_key_lengths)
    if data["key_id"] and not role.allow_user_key_ids:
        raise InvalidArgument("the role does not allow setting key_id", field="key_id")
    named = principals(role, kind, data["valid_principals"], ctx.caller)
    longest_s = ctx.mount_max_ttl_s or ctx.longest_ttl_s
    ttl_s = seconds(role, data["ttl"], ctx.mount_ttl_s or longest_s, longest_s)
    critical = options(role, data["critical_options"])
    more = extensions(role, data["extensions"], ctx.caller)
    serial = int.from_bytes(ctx.random_bytes(8), "big") >> 1
    now = int(ctx.now.timestamp())
    signed = await ctx.compute(
        keys.certificate,
        (await _authority(view)).private,
        keys.line_of(public),
        kind == HOST,
        serial,
        data["key_id"] or _key_id(ctx, role, keys.hash_of(public)),
        named,
        now - role.not_before_duration,
        now + ttl_s,
        tuple(critical.items()),
        tuple(more.items()),
        role.algorithm_signer,
    )
    return {"serial_number": f"{serial:x}", "signed_key": f"{signed}\n"}


def _key_id(ctx: HandlerContext, role: Role, public_key_hash: str) -> str:
    found = role.key_id_format or KEY_ID
    for name, value in (
        ("token_display_name", ctx.caller.display_name or "token"),
        ("role_name", ctx.fields["role"]),
        ("public_key_hash", public_key_hash),
    ):
        found = found.replace(f"{{{{{name}}}}}", value)
    return found


def _kind(role: Role | PasswordRole | None) -> str:
    return "otp" if isinstance(role, PasswordRole) else "ca"


def _shown(role: Role | PasswordRole) -> dict[str, Any]:
    """A role as Vault shows it: lists as text."""
    shown: dict[str, Any] = {name: getattr(role, name) for name in role.__struct_fields__ if name != "format"}
    for name, value in shown.items():
        if isinstance(value, tuple):
            shown[name] = ",".join(value)
    if isinstance(role, Role):
        shown["allowed_user_key_lengths"] = {name: list(many) for name, many in role.allowed_user_key_lengths.items()}
        shown["algorithm_signer"] = role.algorithm_signer or "default"
    return shown


async def _authority(view: StorageView) -> Authority:
    authority = await find(view, "ca", Authority)
    if authority is None:
        raise InvalidArgument("no CA is configured: create one at config/ca")
    return authority


async def _role(ctx: HandlerContext, view: StorageView, kind: type[T]) -> T:
    """The role of a request. Raises InvalidArgument, also for one of another kind."""
    role = await _ROLES.load(ctx, view)
    if not isinstance(role, kind):
        raise InvalidArgument(
            f"this role cannot be used for this operation: its key_type is {_kind(role)}", field="role"
        )
    return role
