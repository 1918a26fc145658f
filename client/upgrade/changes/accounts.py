"""The tokens and subscriptions that end or stop, because access is tied to an account and not to its name."""

from holdfast.client.upgrade.check import Check, Findings
from holdfast.client.upgrade.survey import Survey

_UNIDENTIFIED_USER = "the owner's plugin cannot tell its user from a later one"
"""From the previous release's warning."""


def _find_tokens_of_deleted_users(survey: Survey) -> Findings:
    mounts = list(survey.mounts("auth/userpass"))
    for namespace in dict.fromkeys(mount.namespace for mount in mounts):
        tokens = f"{namespace}auth/token/"
        for token in survey.look_up(f"{tokens}lookup-accessor", "accessor", survey.scan(f"{tokens}accessors")):
            name = (token.get("meta") or {}).get("username", "").lower()
            for mount in mounts:
                is_its_login = name and (namespace + token["path"]).startswith(f"{mount.path}login/")
                if is_its_login and _is_missing(survey, f"{mount.path}users/{name}"):
                    yield f"{mount.path}users/{name}: token with accessor {token['accessor']}"


def _is_missing(survey: Survey, path: str) -> bool:
    """A path that cannot be read is a gap, and not missing."""
    gaps = len(survey.gaps)
    return not survey.read(path) and len(survey.gaps) == gaps


def _find_stricter_owners(survey: Survey) -> Findings:
    for namespace in survey.namespaces():
        for path, subscription in survey.objects(f"{namespace}sys/notifications/subscriptions/"):
            if any(_UNIDENTIFIED_USER in warning for warning in subscription.get("warnings", ())):
                yield f"{path}: it ends with its owner's token"
            elif _may_be_bound_to_networks(survey, subscription.get("owner", "")):
                yield f"{path}: its owner's role may have secret_id_bound_cidrs"


def _may_be_bound_to_networks(survey: Survey, owner: str) -> bool:
    """The display name of an AppRole login has only its mount, so every role of that mount counts."""
    return any(
        role.get("secret_id_bound_cidrs")
        for mount in survey.mounts("auth/approle")
        if mount.path.removeprefix(f"{mount.namespace}auth/").removesuffix("/").replace("/", "-") == owner
        for _, role in survey.objects(f"{mount.path}role/")
    )


CHECKS = (
    Check(
        "deleted users",
        _find_tokens_of_deleted_users,
        "These tokens end, with their child tokens and leases, because their users were deleted. Give an application"
        " that uses one its own login.",
    ),
    Check(
        "subscription owners",
        _find_stricter_owners,
        "A plugin's subscription ends with its owner's token, unless the plugin has `login_user_id`. An AppRole's stops"
        " while the role does not admit the address from which the URL was set. Set the URL with an AppRole login, from"
        " an address that its role admits.",
    ),
)
