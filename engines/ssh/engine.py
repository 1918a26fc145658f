"""The SSH engine and its paths for roles and certificate signing. One-time passwords are in `otp.py`.

ca, issuers/   the CA keys (`authorities.py`)
roles/<name>   a role (`role.Role` or `otp.PasswordRole`)
zeroaddress    the roles that accept any IP address (`zero_address.py`)
"""

from collections.abc import AsyncIterator, Mapping, Sequence
from dataclasses import replace
from typing import Any

import msgspec

from holdfast.common import insecure
from holdfast.core.plugin import (
    Duration,
    Field,
    HandlerContext,
    IfEmpty,
    Integer,
    Operation,
    OperationSpec,
    PathSpec,
    Response,
    StorageView,
    Text,
    Texts,
)
from holdfast.core.plugin.declared import response
from holdfast.core.plugin.diagnostics import Finding, risk_findings, stored_records
from holdfast.core.plugin.effects import Effect, vault_routes, with_effects
from holdfast.core.plugin.fields import NotNull
from holdfast.core.plugin.folder import Folder
from holdfast.core.plugin.forms import Metadata
from holdfast.core.plugin.helpers.crypto.hsm import Hsm, NoHsm
from holdfast.core.plugin.helpers.crypto.signing_context import with_hsm
from holdfast.core.plugin.helpers.unmatchable import unmatchable
from holdfast.core.plugin.internal.inventory import Inventory, StoredObjects, from_response
from holdfast.core.plugin.internal.layout import Layout, ObjectKind
from holdfast.core.plugin.leasing import ImportedLease, LeaseContext
from holdfast.core.plugin.names import all_names, paced
from holdfast.core.plugin.presentation import UNCONFIRMED, EnginePresentation, Format, masked, unmasked
from holdfast.core.plugin.records import find
from holdfast.engines.ssh import authorities, default_ca, issuers, keys, zero_address
from holdfast.engines.ssh import otp as passwords
from holdfast.engines.ssh.default_ca import KEY_BITS, KEY_TYPE, PEM_BYTES_MAX
from holdfast.engines.ssh.merging import MERGE_RULES
from holdfast.engines.ssh.otp import PasswordRole
from holdfast.engines.ssh.role import (
    CA_ROLE_FIELDS,
    HOST,
    KEY_ID,
    USER,
    Role,
    extensions,
    options,
    principals,
    resolve_ttl,
    risks,
    role_from_request,
    signer_risks,
)
from holdfast.proto.errors import FailedPrecondition, InvalidArgument


class _Caseless(Text):
    """A string that is converted to lower case."""

    def read(self, value: Any, name: str) -> Any:
        return super().read(value.lower() if isinstance(value, str) else value, name)


_CERTIFICATE: Mapping[str, Field] = {
    "valid_principals": Texts(
        "The user names or host names for which the certificate is valid.", if_empty=IfEmpty.EVERYTHING
    ),
    "cert_type": Text("The certificate type. Defaults to user.", choices=(USER, HOST), null_value=NotNull()),
    "ttl": Duration("The validity period of the certificate.", default=0),
    "key_id": Text("The key id of the certificate, which sshd logs.", bytes_max=1024),
    "critical_options": Metadata("Critical options, such as force-command and source-address."),
    "extensions": Metadata("Extensions, such as permit-pty."),
}
_SIGN = {
    "public_key": Text(
        "The public key to sign, as in a .pub file.",
        bytes_max=PEM_BYTES_MAX,
        required=True,
        value_format=Format.MULTILINE,
    ),
    **_CERTIFICATE,
}
_ISSUE = {**_CERTIFICATE, "key_type": replace(KEY_TYPE, null_value=NotNull()), "key_bits": KEY_BITS}
_ROLE: Mapping[str, Field] = {
    "key_type": _Caseless(
        "ca for a role that signs certificates, or otp for a role that generates one-time passwords.",
        choices=("ca", "otp"),
        required=True,
    ),
    **CA_ROLE_FIELDS,
    **passwords.OTP_ROLE_FIELDS,
    "key_bits": Integer("Accepted because hvac always sends it, and ignored. See allowed_user_key_lengths."),
}


class _Roles(Folder[Role | PasswordRole]):
    async def names(self, ctx: HandlerContext, view: StorageView) -> Response:
        """List the roles with their key types."""
        response = await super().names(ctx, view)
        names = (response.data or {})["keys"]
        roles = {name: await find(view, f"roles/{name}", self.kind) async for name in paced(names)}
        info = {name: {"key_type": _kind(role)} for name, role in roles.items()}
        return msgspec.structs.replace(response, data={**(response.data or {}), "key_info": info})

    async def delete(self, ctx: HandlerContext, view: StorageView) -> Response:
        """Delete a role, so that a later role with its name does not inherit its entry in config/zeroaddress."""
        await zero_address.remove_role(view, ctx.fields["role"])
        return await super().delete(ctx, view)

    def to_response(self, name: str, record: Role | PasswordRole) -> dict[str, Any]:  # noqa: ARG002
        """Return the role in Vault's response format."""
        return {"key_type": _kind(record), **_role_to_response(record)}


_ANY_ROLE: Any = Role | PasswordRole
_ROLES = _Roles("roles", _ANY_ROLE, name="The name of the role.", capture="role")


def _role_from_response(_kind: object, data: Mapping[str, Any]) -> Role | PasswordRole:
    return from_response(PasswordRole, data) if data["key_type"] == "otp" else from_response(Role, data)


class SshEngine:
    """The SSH engine. Its state is in the storage view, except for CA keys in the nodes' HSM."""

    type = "ssh"
    layout = Layout(ObjectKind("role", "roles/"), ObjectKind("configuration", "zeroaddress", "config/zeroaddress"))
    merge_rules = (*MERGE_RULES, passwords.USED_PASSWORDS)
    help = "SSH certificates and one-time passwords, compatible with Vault's SSH engine."
    presentation = EnginePresentation(
        response_fields=(
            *unmasked(
                "signed_key public_key serial_number issuer_id issuer_name default managed_key_id managed_key_name"
            ),
            *masked("private_key"),
            *masked("key", label="One-time password"),
            *unmasked("private_key_type key_type username ip port role_name roles key_info message"),
        )
    )
    sole_routes = (
        "config/zeroaddress",
        "creds/{role}",
        "lookup",
        "roles",
        "roles/{role}",
        "tidy/dynamic-keys",
    )

    def __init__(self, hsm: Hsm | None = None) -> None:
        self._hsm = hsm or NoHsm()

    def paths(self) -> Sequence[PathSpec]:
        paths = (
            *default_ca.PATHS,
            *issuers.PATHS,
            zero_address.PATH,
            PathSpec(
                "tidy/dynamic-keys",
                {Operation.DELETE: OperationSpec(self.tidy_dynamic_keys, "Report that no dynamic keys are stored.")},
                "For compatibility with Vault, which once had dynamic keys.",
            ),
            *_ROLES.record_paths(
                OperationSpec(self.write_role, "Create or replace a role.", _ROLE),
                "A role: the rules for certificates or one-time passwords.",
            ),
            PathSpec(
                "sign/{role}",
                {Operation.UPDATE: OperationSpec(self.sign, "Sign a public key.", _SIGN, serialize=False, reads=True)},
                "Signs SSH public keys.",
                captures=_ROLES.captures,
            ),
            PathSpec(
                "issue/{role}",
                {
                    Operation.UPDATE: OperationSpec(
                        self.issue, "Generate a key pair and sign its public key.", _ISSUE, serialize=False, reads=True
                    )
                },
                "Issues SSH certificates with new key pairs.",
                captures=_ROLES.captures,
            ),
            PathSpec(
                "creds/{role}",
                {
                    Operation.UPDATE: OperationSpec(
                        self.password,
                        "Generate a one-time password.",
                        passwords.CREDENTIAL,
                        serialize=False,
                        writes=True,
                        presentation=UNCONFIRMED,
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
        sign = Effect("role.sign", "update sign/{role}", vault_routes("update issue/{role}"))
        return with_effects(with_hsm(paths, self._hsm), [sign, zero_address.WRITE_ROLE, *issuers.EFFECTS])

    revokes_in_view = True
    imported_lease_fields = passwords.IMPORTED_LEASE

    async def import_lease(self, lease: ImportedLease, view: StorageView) -> Mapping[str, Any]:
        """Store an imported one-time password, and return the private data of its lease."""
        return passwords.import_password(lease.data, view)

    async def revoke(self, context: LeaseContext, view: StorageView) -> None:
        """Delete the one-time password of a terminated lease, if it is still unused."""
        view.delete(context.private["otp"])

    @property
    def inventory(self) -> Inventory:
        """The roles."""
        return Inventory(StoredObjects("roles/", _ANY_ROLE, rebuild=_role_from_response))

    async def diagnose(self, ctx: HandlerContext, view: StorageView) -> AsyncIterator[Finding]:  # noqa: ARG002
        """Report stored roles with a pattern or template that can never match."""
        async for name, role in stored_records(view, "roles", _ANY_ROLE):
            for finding in risk_findings(f"roles/{name}", _risks(role)):
                yield finding

    async def tidy_dynamic_keys(self, ctx: HandlerContext, view: StorageView) -> Response:  # noqa: ARG002
        """Return Vault's response for a mount without dynamic keys."""
        return Response(data={"message": "Removed 0 of 0 host keys."})

    # --- roles

    async def write_role(self, ctx: HandlerContext, view: StorageView) -> Response:
        """Create or replace a role."""
        role = (
            role_from_request(ctx.data) if ctx.data["key_type"] == "ca" else passwords.otp_role_from_request(ctx.data)
        )
        if isinstance(role, Role) and role.issuer_ref:
            await authorities.load_issuer(view, role.issuer_ref)
        warnings = insecure.accept(_risks(role))
        _ROLES.save(ctx, view, role)
        return Response(warnings=warnings)

    # --- one-time passwords

    async def password(self, ctx: HandlerContext, view: StorageView) -> Response:
        """Generate a one-time password for a server."""
        return await passwords.password(ctx, view, await _role(ctx, view, PasswordRole))

    async def lookup(self, ctx: HandlerContext, view: StorageView) -> Response:
        """List the OTP roles that cover an IP address."""
        ip, role_names = passwords.address(ctx.data["ip"]), []
        unrestricted = await zero_address.load_roles(view)
        async for name in paced(await all_names(view, "roles")):
            role = await find(view, f"roles/{name}", _ROLES.kind)
            if isinstance(role, PasswordRole) and (name in unrestricted or role.serves(ip)):
                role_names.append(name)
        return Response(data={"roles": role_names or (None if ctx.vault_api else [])})

    # --- certificates

    async def sign(self, ctx: HandlerContext, view: StorageView) -> Response:
        """Sign a public key."""
        return Response(data=await _sign_public_key(ctx, view, await _role(ctx, view, Role), ctx.data["public_key"]))

    async def issue(self, ctx: HandlerContext, view: StorageView) -> Response:
        """Generate a key pair and sign its public key."""
        role, key_type = await _role(ctx, view, Role), ctx.data["key_type"] or "rsa"
        private = await ctx.generate(keys.new_key, key_type, ctx.data["key_bits"])
        signed = await _sign_public_key(ctx, view, role, keys.public_of(private))
        pem = await ctx.compute(keys.pem_of, private)
        return Response(data={**signed, "private_key": pem, "private_key_type": key_type})


async def _sign_public_key(ctx: HandlerContext, view: StorageView, role: Role, public_key: str) -> dict[str, Any]:
    """Sign a public key and return the response fields. Raise InvalidArgument if the role forbids the request."""
    data, kind = ctx.data, ctx.data["cert_type"] or USER
    if not (role.allow_host_certificates if kind == HOST else role.allow_user_certificates):
        raise InvalidArgument(f"cert_type {kind} is not allowed by role", field="cert_type")
    insecure.enforce(signer_risks(role))
    public = keys.read_public(public_key)
    keys.check_length(public, role.allowed_user_key_lengths)
    if data["key_id"] and not role.allow_user_key_ids:
        raise InvalidArgument("setting key_id is not allowed by role", field="key_id")
    valid_principals = principals(role, kind, data["valid_principals"], ctx.caller)
    max_ttl_s = ctx.mount_max_ttl_s or ctx.longest_ttl_s
    ttl_s = resolve_ttl(role, data["ttl"], ctx.lease_ttl_s or max_ttl_s, max_ttl_s)
    critical = options(role, data["critical_options"])
    cert_extensions = extensions(role, data["extensions"], ctx.caller)
    serial = int.from_bytes(ctx.random_bytes(8), "big") >> 1
    now = int(ctx.now.timestamp())
    authority = await authorities.load_issuer(view, role.issuer_ref or authorities.DEFAULT)
    if authority.enabled is False:
        raise FailedPrecondition(
            f"the issuer is disabled ({authority.id}), and may have been retired: list issuers/, write enabled=true to"
            " the one that should sign, and choose that one at config/issuers or in the role"
        )
    template = keys.CertificateTemplate(
        nonce=ctx.random_bytes(32),
        public=public.blob,
        is_host=kind == HOST,
        serial=serial,
        key_id=data["key_id"] or _key_id(ctx, role, keys.hash_of(public)),
        principals=valid_principals,
        not_before=max(0, now - role.not_before_duration),
        not_after=now + ttl_s,
        critical_options=tuple(critical.items()),
        extensions=tuple(cert_extensions.items()),
    )
    algorithm = keys.SHA_256 if ctx.vault_api and role.algorithm_signer in ("", "default") else role.algorithm_signer
    signer = authorities.signer_of(ctx, view, authority)
    signed = await keys.sign_certificate(template, signer, authority.public, algorithm)
    return {"serial_number": f"{serial:x}", "signed_key": f"{signed}\n"}


def _key_id(ctx: HandlerContext, role: Role, public_key_hash: str) -> str:
    key_id = role.key_id_format or KEY_ID
    for name, value in (
        ("token_display_name", ctx.caller.display_name or "token"),
        ("role_name", ctx.fields["role"]),
        ("public_key_hash", public_key_hash),
    ):
        key_id = key_id.replace(f"{{{{{name}}}}}", value)
    return key_id


def _kind(role: Role | PasswordRole | None) -> str:
    return "otp" if isinstance(role, PasswordRole) else "ca"


def _role_to_response(role: Role | PasswordRole) -> dict[str, Any]:
    """Return a role in Vault's response format, with lists as comma-separated strings."""
    body = response(role)
    for name, value in body.items():
        if isinstance(value, list):
            body[name] = ",".join(value)
    if isinstance(role, Role):
        body["allowed_user_key_lengths"] = {
            name: list(lengths) for name, lengths in role.allowed_user_key_lengths.items()
        }
        if role.issuer_ref:
            body["issuer_ref"] = role.issuer_ref
        body["algorithm_signer"] = role.algorithm_signer or "default"
    return body


def _risks(role: Role | PasswordRole) -> list[insecure.Risk]:
    return risks(role) if isinstance(role, Role) else unmatchable(passwords.check_otp_patterns, role)


async def _role[T: (Role, PasswordRole)](ctx: HandlerContext, view: StorageView, kind: type[T]) -> T:
    """Return the role in the request's path. Raise InvalidArgument if it is missing or has another key type."""
    role = await _ROLES.load(ctx, view)
    if not isinstance(role, kind):
        raise InvalidArgument(
            f"this role cannot be used for this operation: its key_type is {_kind(role)}", field="role"
        )
    return role
