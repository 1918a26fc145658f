"""Token generation authorized by key shares: the `attempt` and `update` paths under `sys/generate-root` and
`sys/replication/dr/secondary/generate-operation-token`.

Requests and responses contain key shares, one-time pads and encoded tokens. Never log or quote them.
"""

from collections.abc import Callable, Sequence
from functools import partial

import msgspec

from holdfast.cluster.seal.generate_root import GenerateRoot
from holdfast.cluster.seal.recipients import KEY_CHARS_MAX, validate_recipients
from holdfast.core.plugin import Operation, PathSpec, Response, Text
from holdfast.core.plugin.internal.contract import ActionContext, Guard, node_operation
from holdfast.core.plugin.presentation import Format
from holdfast.gateways.common.limits import SHARE_CHARS_MAX
from holdfast.server.sys.key_answers import encode_token, generate_root_response

SHARE = Text(
    "A key share, as printed by init or rekey.",
    required=True,
    secret=True,
    bytes_max=SHARE_CHARS_MAX,
)
"""It has no pattern, because `shares.decode` ignores surrounding white space, and explains any other mistake."""

NONCE = Text(
    "The operation's nonce, as shown in its status.",
    required=True,
    bytes_max=64,
    pattern="[0-9A-Za-z]+",
    rule="the nonce shown in the status",
)
GIVEN = {"key": SHARE, "nonce": NONCE}
"""The parameters for submitting a key share."""

_BEGIN = {
    "otp": Text("The one-time pad to encode the token with. If omitted, one is generated and returned.", secret=True),
    "pgp_key": Text("An OpenPGP key to encrypt the token to.", bytes_max=KEY_CHARS_MAX, value_format=Format.MULTILINE),
}
_CANCEL = {"nonce": Text("The nonce. Without a token, a root token generation requires it for the first ten minutes.")}


class TokenCeremony:
    """Serves the paths of one kind of token generation. generated: called after a token is generated."""

    def __init__(
        self,
        ceremony: GenerateRoot,
        generated: Callable[[], None],
    ) -> None:
        self._ceremony = ceremony
        self._generated = generated

    def paths(self, about: str, under: str = "", *, guard: Guard = Guard.SHARES) -> Sequence[PathSpec]:
        """Return the path declarations. about: the help text of `attempt`. under: the path prefix.

        guard: with TOKEN, requests need a token with sudo in addition to the key shares.
        """
        sudo = guard is Guard.TOKEN
        attempt = {
            Operation.READ: node_operation(self._status, "Read the progress of the token generation.", guard=guard),
            Operation.UPDATE: node_operation(self._begin, "Start generating a token.", _BEGIN, guard=guard),
            Operation.DELETE: node_operation(
                partial(self._cancel, guard), "Cancel the token generation.", _CANCEL, guard=guard
            ),
        }
        give = node_operation(self._submit_share, "Submit a key share.", GIVEN, guard=guard)
        return [
            PathSpec(f"{under}attempt", attempt, about, sudo=sudo),
            PathSpec(
                f"{under}update",
                {Operation.UPDATE: give},
                "Authorizes the token generation with key shares.",
                sudo=sudo,
            ),
        ]

    async def _begin(self, ctx: ActionContext) -> Response:
        recipients = validate_recipients("pgp", [ctx.data["pgp_key"]], 1) if ctx.data["pgp_key"] else None
        return generate_root_response(await self._ceremony.init(otp=ctx.data["otp"], recipients=recipients))

    async def _status(self, ctx: ActionContext) -> Response:
        return generate_root_response(await self._ceremony.status())

    async def _cancel(self, guard: Guard, ctx: ActionContext) -> Response:
        return generate_root_response(
            await self._ceremony.cancel(ctx.data["nonce"], anonymous=guard is not Guard.TOKEN)
        )

    async def _submit_share(self, ctx: ActionContext) -> Response:
        status = await self._ceremony.submit_share(ctx.data["nonce"], ctx.data["key"])
        if status.complete:
            self._generated()
        encoded = encode_token(status.encoded, vault_api=ctx.request.vault_api)
        response = generate_root_response(msgspec.structs.replace(status, encoded=encoded))
        if ctx.request.vault_api:  # Vault's last response still describes the attempt
            return Response(data={**(response.data or {}), "started": True, "nonce": ctx.data["nonce"]})
        return response
