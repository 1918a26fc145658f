"""Looks up the full ARN of an assumed role. A role's name and path never change, so IAM is asked once per unique ID."""

from holdfast.auth.aws import api, configuration, principals
from holdfast.core.plugin import HandlerContext, StorageView

_ROLES_MAX = 1000


class _Cache:
    """This process's results, by canonical ARN and unique ID. A change of config/client resets them."""

    bytes_max = 64 * 1024
    cached_bytes = 400 * _ROLES_MAX
    """The size of the configuration and of the results, for `StorageView.parsed`."""

    def __init__(self, _config: bytes | None) -> None:
        self.arns: dict[tuple[str, str], str] = {}


async def find_role_arn(ctx: HandlerContext, view: StorageView, who: principals.Name, unique_id: str) -> str:
    """Return the ARN, with its path, of the role that STS has named. Raises LoginRejected or Unavailable."""
    access = await configuration.access(ctx, view, "iam", who.account)
    arns = (await view.parsed("config/client", _Cache)).arns
    if cached := arns.get((who.canonical, unique_id)):
        return cached
    arn, current_id = await ctx.compute(api.principal, access, who)
    if len(arns) >= _ROLES_MAX:
        del arns[next(iter(arns))]
    arns[who.canonical, current_id] = arn
    return str(arn)
