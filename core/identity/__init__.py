"""The identity store: entities, aliases and groups, shared by all auth methods. See DESIGN.md."""

from holdfast.core.identity.context import identity_prefix
from holdfast.core.identity.effective_identity import cached_policies_of, policies_of, with_identity
from holdfast.core.identity.engine import IDENTITY_PATH, IdentityEngine
from holdfast.core.identity.login import entity_of_login, refresh_groups
from holdfast.core.identity.removed_people import check_login

__all__ = [
    "IDENTITY_PATH",
    "IdentityEngine",
    "cached_policies_of",
    "check_login",
    "entity_of_login",
    "identity_prefix",
    "policies_of",
    "refresh_groups",
    "with_identity",
]
