"""The fields of audit entries that follow Vault's format.

They are encoded once per token (`describe_caller`) and once per authorization decision (`VaultFields`), so that a
cached request only joins bytes. An entry keeps Holdfast's own fields, and their order, on which audit search relies.

Less is readable than in Vault: only integers whose names the path declares as numeric parameters, and no credential in
a token's metadata.
"""

import base64
import hashlib
import re
from collections.abc import Collection, Mapping, Sequence, Set
from typing import Any
from urllib.parse import unquote_plus

import msgspec

from holdfast.core.audit.entries import AuditCaller, VaultFields
from holdfast.core.audit.hashing import UNAUTHENTICATED, Hasher
from holdfast.core.mounts.router import MatchedPath
from holdfast.core.mounts.scope import ROOT
from holdfast.core.mounts.table import Kind, Mount
from holdfast.core.plugin.fields import Duration, Integer
from holdfast.core.policy.acl import Decision
from holdfast.core.request import URI_HEADER, Operation, Request, Response
from holdfast.core.tokens import ROOT_POLICY, TokenEntry
from holdfast.proto.errors import HoldfastError, NotFound, PermissionDenied, Unauthenticated, Unimplemented

_json = msgspec.json.Encoder().encode

_FLAGS = frozenset(("list", "scan", "help"))
_FLAG_VALUE = re.compile("[01]|t|f|true|false|yes|no|on|off", re.IGNORECASE)
_NUMBER = re.compile("-?[0-9]{1,19}")
_QUERY_VALUES_MAX = 32

_TOKEN_NOT_FOUND = {
    "lookup": "permission denied",
    "lookup-accessor": "invalid accessor",
    "renew-accessor": "invalid accessor",
}
"""By route of the token store, the error that Vault logs for an unknown token."""


def describe_caller(
    hasher: Hasher,
    token: str,
    entry: TokenEntry | None,
    identity_policies: Sequence[str],
    namespace_id: str = "",
    lapsed_policies: Collection[str] = (),
) -> AuditCaller:
    """Build the caller part of an entry.

    entry: None if the token is not valid. namespace_id: the token's.
    lapsed_policies: those of the groups in which its entity's membership has lapsed.
    """
    hashed_token = hasher.hash(token)
    if entry is None:
        auth = _present(client_token=hashed_token, token_type="default")  # noqa: S106
        return AuditCaller(hashed_token, (), msgspec.Raw(_json(auth)), _encode_fields(client_token=hashed_token))
    auth = _present(
        client_token=hashed_token,
        accessor=hasher.accessor("accessor", entry.accessor),
        display_name=entry.display_name,
        policies=sorted({*entry.policies, *identity_policies}),
        token_policies=entry.policies,
        identity_policies=identity_policies,
        metadata=_scrub_metadata(hasher, entry.metadata),
        entity_id=entry.entity_id,
        token_type=entry.type,
        token_ttl=entry.creation_ttl_s,
        token_issue_time=_issue_time(entry),
        remaining_uses=entry.num_uses,
        token_namespace=namespace_id,
        limited_by=_describe_limits(entry, identity_policies, lapsed_policies)
        if entry.ceilings or lapsed_policies
        else (),
    )
    in_request = _encode_fields(
        client_id=entry.entity_id or _client_id(entry.policies, namespace_id or ROOT.id),
        client_token=hashed_token,
        client_token_accessor=hasher.accessor("client_token_accessor", entry.accessor),
    )
    encoded = bytes(memoryview(_json(auth)))  # it is cached, and the encoder's result has spare capacity
    return AuditCaller(hashed_token, entry.policies, msgspec.Raw(encoded), in_request)


def _describe_limits(
    entry: TokenEntry, identity_policies: Sequence[str], lapsed_policies: Collection[str]
) -> list[dict[str, Any]]:
    """Describe the further sets of policies that must each allow a request, as `with_identity` derives them."""
    ceilings = entry.ceilings or ()
    sets = [(one.policies if one.entity_id else (*one.policies, *identity_policies), one.entity_id) for one in ceilings]
    if lapsed_policies:
        with_entity = (entry.policies, *(one.policies for one in ceilings if not one.entity_id))
        sets += [((*names, *identity_policies, *lapsed_policies), "") for names in with_entity]
    return [_present(policies=sorted(set(names)), entity_id=entity_id) for names, entity_id in sets]


def _scrub_metadata(hasher: Hasher, metadata: Mapping[str, str] | None) -> Mapping[str, str] | None:
    """Return a token's metadata with `nonce` hashed. It lets anyone with an EC2 instance's identity document log in."""
    if not metadata or "nonce" not in metadata:
        return metadata
    return {**metadata, "nonce": hasher.hash(metadata["nonce"])}


def _issue_time(entry: TokenEntry) -> str:
    return f"{entry.created:%Y-%m-%dT%H:%M:%SZ}"


def _client_id(policies: Sequence[str], namespace_id: str) -> str:
    """Return the ID under which Vault counts the tokens that have these policies and no entity as one client."""
    text = "\x7f".join(sorted(policies)) + f"\0{namespace_id}"
    return base64.b64encode(hashlib.sha256(text.encode()).digest()).decode()


def vault_fields(
    operation: Operation,
    found: MatchedPath | HoldfastError | None = None,
    mount: tuple[str, Mount] | None = None,
    decision: Decision | None = None,
    token_namespace: str = "",
) -> VaultFields:
    """Encode what routing and authorization found out about a request.

    operation: the effective operation. mount: its path, including the namespace's, and its entry.
    """
    results: dict[str, Any] = {"allowed": True}
    if names := _granting_policies(operation, decision):
        results["granting_policies"] = [
            {"name": name, "namespace_id": token_namespace or ROOT.id, "type": "acl"} for name in names
        ]
    described = b""
    if mount is not None:
        path, entry = mount
        described = _encode_fields(
            mount_point=path,
            mount_type=entry.type_name,
            mount_accessor=entry.accessor,
            mount_class="auth" if entry.kind is Kind.AUTH else "secret",
        )
    is_token_store = mount is not None and mount[1].type.removeprefix("ns_") == "token"
    phrase = _TOKEN_NOT_FOUND.get(found.spec.pattern, "") if is_token_store and isinstance(found, MatchedPath) else ""
    return VaultFields(operation.value, described, _json(results), _public_numbers(found), phrase)


def request_uri(hasher: Hasher, request: Request, vault: VaultFields, clear: Sequence[str]) -> str:
    """Return `request_uri`, or "". A query can contain secrets, so its values are hashed like those of `data`.

    clear: the names of the parameters that the audit log records in plaintext.
    """
    uri = next((value for name, value, _ in request.headers if name == URI_HEADER), "")
    path, mark, query = uri.partition("?")
    if len(query) > UNAUTHENTICATED.name_chars_max or query.count("&") >= _QUERY_VALUES_MAX:
        return f"{path}?{hasher.hash(query)}"

    def scrub(pair: str) -> str:
        name, _, value = pair.partition("=")
        if not value.strip("="):  # the "name" may be a bare secret, with or without base64 padding
            return hasher.hash(pair)
        if (name in _FLAGS and _FLAG_VALUE.fullmatch(value)) or (name in vault.numbers and _NUMBER.fullmatch(value)):
            return pair
        return pair if name in clear else f"{name}={hasher.hash(unquote_plus(value))}"

    return path + mark + "&".join(map(scrub, query.split("&")))


def find_mount(path: str, mounts: Mapping[str, Mount]) -> tuple[str, Mount] | None:
    """Return the mount that contains a path, even if its engine has no such route."""
    path = f"{path}/"
    return next(((prefix, mount) for prefix, mount in mounts.items() if path.startswith(prefix)), None)


def _granting_policies(operation: Operation, decision: Decision | None) -> Sequence[str]:
    if decision is None or decision.deciding is None:
        return ()
    sources = decision.deciding.sources
    if not sources:  # the root policy has no rules
        return (ROOT_POLICY,)
    return sorted({source.policy for source in sources if operation.value in source.rule.capabilities})


def _public_numbers(found: MatchedPath | HoldfastError | None) -> frozenset[str]:
    """Return the names that a path declares as numeric parameters that are not secret, such as `version` and `ttl`.

    Vault leaves every number readable, including a PIN in a secret. Holdfast leaves only these.
    """
    if not isinstance(found, MatchedPath) or any(spec.free_form for spec in found.spec.operations.values()):
        return frozenset()
    fields = [item for spec in found.spec.operations.values() for item in spec.fields.items()]
    private = {name for name, field in fields if field.secret or not isinstance(field, Integer | Duration)}
    return frozenset(name for name, _ in fields) - private


def reveal_numbers(hashed: Any, data: Any, names: Set[str]) -> Any:
    """Restore the named integers in newly hashed data, at the top level and in `metadata`, where KV has the version."""
    if names and isinstance(hashed, dict) and isinstance(data, dict):
        for target, source in ((hashed, data), (hashed.get("metadata"), data.get("metadata"))):
            if isinstance(target, dict) and isinstance(source, dict):
                for name in source.keys() & names:
                    if type(source[name]) is int:
                        target[name] = source[name]
    return hashed


def describe_response(hasher: Hasher, response: Response) -> bytes:
    """Encode the members `auth` and `warnings` of a response. Warnings can quote parameters, so they are hashed."""
    auth = response.auth or {}
    entry = response.auth_entry
    issued = _present(
        client_token=hasher.hash(auth.get("client_token") or ""),
        accessor=hasher.accessor("accessor", auth.get("accessor") or ""),
        token_ttl=auth.get("lease_duration"),
        display_name=entry and entry.display_name,
        token_issue_time=entry and _issue_time(entry),
        metadata=_scrub_metadata(hasher, auth.get("metadata")),
        **{name: auth.get(name) for name in _PUBLIC_AUTH},
    )
    return _encode_fields(auth=issued, warnings=[hasher.hash(warning) for warning in response.warnings])


_PUBLIC_AUTH = ("policies", "token_policies", "identity_policies", "entity_id", "token_type", "num_uses")


def with_tokens(response: Response, request: Request, issued: TokenEntry | None) -> Response:
    """Return a response with what the audit log adds to its `auth`. issued: the token that a login created.

    A renewal's response lacks the token, because responses may be stored. It is the one in the request.
    """
    auth = response.auth
    if auth is None:
        return response
    if response.auth_entry is not None and not auth["client_token"] and not request.data.get("accessor"):
        token = request.token if request.path.endswith("renew-self") else request.data.get("token")
        auth = {**auth, "client_token": token if isinstance(token, str) else ""}
    return msgspec.structs.replace(response, auth=auth, auth_entry=issued or response.auth_entry)


def is_denial(error: HoldfastError | None) -> bool:
    """Return whether an error rejects the caller rather than the request."""
    return isinstance(error, PermissionDenied | Unauthenticated)


def error_phrase(error: HoldfastError, vault: VaultFields, *, is_allowed: bool) -> str:
    """Return the text of `error`. It is never the error's message, which can quote the request.

    is_allowed: the request was authorized, so the error is its handler's.
    """
    if isinstance(error, Unauthenticated):
        return "invalid credentials" if is_allowed else "permission denied: invalid token"
    if isinstance(error, PermissionDenied):
        return "permission denied"
    if isinstance(error, NotFound) and error.details:
        return "unsupported path"
    if isinstance(error, NotFound) and vault.not_found_phrase:
        return vault.not_found_phrase
    if isinstance(error, NotFound) and not Operation(vault.operation).writes:
        return ""  # Vault logs an empty response
    if isinstance(error, Unimplemented):
        return "unsupported operation"
    return "invalid request" if error.http_status in (400, 404, 409, 412) else error.reason.lower().replace("_", " ")


def _present(**fields: Any) -> dict[str, Any]:
    """Return the fields that are not empty. Vault omits the others."""
    return {name: value for name, value in fields.items() if value}


def _encode_fields(**fields: Any) -> bytes:
    """Encode the fields that are not empty as further members of a JSON object, each after a comma."""
    present = _present(**fields)
    return b"," + _json(present)[1:-1] if present else b""
