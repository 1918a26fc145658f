"""The endpoints for resource policies."""

from collections.abc import AsyncIterator, Mapping

from holdfast.core.plugin import (
    Boolean,
    Field,
    HandlerContext,
    Operation,
    OperationSpec,
    PathSpec,
    Response,
    StorageView,
    Text,
)
from holdfast.core.plugin.diagnostics import Finding, revalidate
from holdfast.core.plugin.presentation import Format
from holdfast.core.plugin.walking import scan_tree
from holdfast.engines.kv.records import decode_secret, load, load_for_update, not_found, store
from holdfast.engines.kv.resource_policy import (
    MALFORMED_POLICY,
    denies,
    is_public,
    load_policy,
    parse_new_statements,
)
from holdfast.proto.errors import InvalidArgument

POLICY_BYTES_MAX = 20_480

PUBLIC_POLICY = {"kind": "public_policy"}
"""Error details for a policy that grants public access."""

POLICY: Mapping[str, Field] = {
    "policy": Text(
        "The policy document, in AWS's JSON format.",
        required=True,
        bytes_max=POLICY_BYTES_MAX,
        value_format=Format.MULTILINE,
    ),
    "block_public": Boolean("Reject a policy that grants public access.", default=False),
}


async def write_policy(ctx: HandlerContext, view: StorageView) -> Response:
    """Attach a resource policy to a secret, replacing any existing policy."""
    secret = await load_for_update(ctx, view)
    if secret is None:
        raise not_found()
    text = ctx.data["policy"]
    statements = parse_new_statements(text)
    if ctx.data["block_public"] and any(map(is_public, statements)):
        raise InvalidArgument(
            "the policy grants public access: name specific principals", field="policy", details=PUBLIC_POLICY
        )
    if denies(statements, "PutResourcePolicy", ctx.caller):
        raise InvalidArgument(
            "the policy would prevent you from changing it again: exclude yourself from its Deny statements",
            field="policy",
            details=MALFORMED_POLICY,
        )
    view.put(f"policy/{secret.id}", text.encode())
    await store(ctx, view, secret, secret.with_guard(guarded=True))
    return Response()


async def read_policy(ctx: HandlerContext, view: StorageView) -> Response:
    """Return a secret's resource policy, or None if it has none."""
    secret = await load(ctx, view)
    if secret is None:
        raise not_found()
    text = await load_policy(view, secret)
    return Response(data={"policy": None if text is None else text.decode()})


async def delete_policy(ctx: HandlerContext, view: StorageView) -> Response:
    """Delete a secret's resource policy."""
    secret = await load_for_update(ctx, view)
    if secret is None:
        raise not_found()
    if secret.guarded:
        view.delete(f"policy/{secret.id}")
        await store(ctx, view, secret, secret.with_guard(guarded=False))
    return Response()


async def validate_policy(ctx: HandlerContext, view: StorageView) -> Response:  # noqa: ARG001  (the contract's form)
    """Return a policy's validation errors, each with the name of the failed check."""
    errors = []
    try:
        statements = parse_new_statements(ctx.data["policy"])
    except InvalidArgument as error:
        return Response(data={"errors": [{"check": "SYNTAX", "message": error.message}]})
    if any(map(is_public, statements)):
        errors.append(
            {"check": "PUBLIC_ACCESS", "message": "the policy grants public access: name specific principals"}
        )
    if denies(statements, "PutResourcePolicy", ctx.caller):
        errors.append({"check": "LOCKOUT", "message": "the policy would prevent you from changing it again"})
    return Response(data={"errors": errors})


async def diagnose_policies(view: StorageView) -> AsyncIterator[Finding]:
    """Yield a finding for each stored resource policy that a write would now reject."""
    invalid: dict[str, str] = {}
    async for secret_id in scan_tree(view, "policy"):
        text = await view.get(f"policy/{secret_id}")
        if text is not None and revalidate("", parse_new_statements, text.decode()):
            invalid[secret_id] = text.decode()
    if not invalid:
        return
    async for path in scan_tree(view, "meta"):  # a policy does not record its secret's path
        secret = decode_secret(await view.get(f"meta/{path}"))
        if secret is not None and secret.id in invalid:
            for finding in revalidate(f"resource-policy/{path}", parse_new_statements, invalid[secret.id]):
                yield finding


_PATH = {"path": "The path of the secret, relative to the mount."}

RESOURCE_POLICY_PATHS: tuple[PathSpec, ...] = (
    PathSpec(
        "resource-policy/{path...}",
        {
            Operation.READ: OperationSpec(read_policy, "Read a secret's resource policy."),
            Operation.UPDATE: OperationSpec(write_policy, "Attach a resource policy to a secret.", POLICY),
            Operation.DELETE: OperationSpec(delete_policy, "Delete a secret's resource policy."),
        },
        "The AWS-style resource policy of a secret. Its Deny statements are enforced.",
        captures=_PATH,
    ),
    PathSpec(
        "validate-resource-policy",
        {
            Operation.UPDATE: OperationSpec(
                validate_policy, "Validate a resource policy.", POLICY, serialize=False, reads=True
            )
        },
        "Validates a resource policy without storing it.",
    ),
)
