"""The AWS engine's stored records. The layout of the mount's view:

config/root          the engine's AWS credentials and endpoints (`RootConfig`)
config/lease         the lease TTLs of IAM users (`LeaseConfig`)
roles/<name>         a dynamic role (`Role`)
static-roles/<name>  a static role (`StaticRole`)
due/<slot>/<what>    see `core/plugin/helpers/due_index.py`
"""

from typing import Annotated, Self

import msgspec

from holdfast.core.namespaces import cloud_identity
from holdfast.core.plugin import Boolean, Duration, IfEmpty, Integer, StorageView, Text, Texts
from holdfast.core.plugin.declared import NULL_UNTIL_WRITTEN, Stored, Written
from holdfast.core.plugin.fields import NullMap
from holdfast.core.plugin.forms import JsonText, Metadata, Password
from holdfast.core.plugin.helpers.credentials.root_settings import DisableRotation, FederatedIdentity, IdentityTokenTtl
from holdfast.core.plugin.helpers.credentials.rotation import Rotated
from holdfast.core.plugin.records import find

CONFIG, ROOT, LEASE, ROLES, STATIC = "config", "root", "lease", "roles", "static-roles"

USERS = "users"
"""The name under which old data's due index lists IAM users whose deletion must be repeated."""

USER, ASSUMED, FEDERATED, SESSION = "iam_user", "assumed_role", "federation_token", "session_token"


class RootConfig(msgspec.Struct, frozen=True, kw_only=True):
    """The root configuration, with Vault's fields. Without a key, the node's default AWS credential chain is used.

    changing: the Unix time at which the rotation in progress began; 0 if there is none.
    retired: the id of the previous access key, which is still to be deleted.
    retired_secret: the previous secret key, which signs requests while the new key propagates.
    """

    format: int = 1
    access_key: Annotated[
        str,
        Text("The access key id that the engine uses. If omitted, the node's default AWS credential chain is used."),
    ] = ""
    secret_key: Annotated[str, Password("The secret access key. It is never returned.")] = ""
    region: Annotated[str, Text("The AWS region.")] = ""
    iam_endpoint: Annotated[str, Text("A custom URL for the IAM endpoint.")] = ""
    sts_endpoint: Annotated[str, Text("A custom URL for the STS endpoint.")] = ""
    sts_region: Annotated[str, Text("A custom region for STS.")] = ""
    sts_fallback_endpoints: Annotated[
        tuple[str, ...],
        Texts("STS endpoints to try in order if sts_endpoint cannot be reached.", if_empty=IfEmpty.NOTHING),
    ] = ()
    sts_fallback_regions: Annotated[
        tuple[str, ...],
        Texts("The regions of sts_fallback_endpoints, in the same order.", distinct=False, if_empty=IfEmpty.NOTHING),
    ] = ()
    max_retries: Annotated[
        int, Integer("How often a throttled or failed call is retried. -1 means 3 times.", minimum=-1, restricts=False)
    ] = -1
    username_template: Annotated[str, Text("The template for the names of users and sessions.", bytes_max=2048)] = ""
    disable_automated_rotation: DisableRotation = False
    identity_token_ttl: IdentityTokenTtl = 0
    role_arn: FederatedIdentity = ""
    changing: float = 0
    retired: str = ""
    retired_secret: str = ""

    def __repr__(self) -> str:
        return "<RootConfig>"


async def load_root(view: StorageView) -> RootConfig:
    """Return the stored configuration, or the default one."""
    return await find(view, f"{CONFIG}/{ROOT}", RootConfig) or RootConfig()


async def load_root_for_issuing(view: StorageView) -> RootConfig:
    """Like `load_root`. Raises FailedPrecondition if it has no key, and the mount may not use the node's identity."""
    root = await load_root(view)
    if not root.access_key:
        await cloud_identity.require(view)
    return root


class LeaseConfig(msgspec.Struct, frozen=True, kw_only=True):
    """The lease configuration, in seconds."""

    format: int = 1
    lease: int
    lease_max: int


class Role(msgspec.Struct, frozen=True, kw_only=True):
    """A dynamic role, with Vault's fields. Durations are in seconds."""

    format: int = 1
    credential_types: Annotated[
        tuple[str, ...],
        Texts(
            "The type of credentials: iam_user, assumed_role, federation_token or session_token.",
            choices=(USER, ASSUMED, FEDERATED, SESSION),
            required=True,
            if_empty=IfEmpty.NOTHING,
        ),
        Stored(parameter="credential_type"),
    ]
    policy_document: Annotated[
        str,
        JsonText(
            "An IAM policy for the credentials, in JSON.",
            bytes_max=10_240,
            if_empty=IfEmpty.EVERYTHING,
            null_value=NullMap(),
        ),
    ] = ""
    policy_arns: Annotated[
        tuple[str, ...],
        Texts(
            "The ARNs of managed IAM policies for the credentials.",
            if_empty=IfEmpty.EVERYTHING,
            keeps_blank=True,
            null_value=NullMap(),
        ),
        NULL_UNTIL_WRITTEN,
    ] = ()
    role_arns: Annotated[
        tuple[str, ...],
        Texts("The ARNs of the IAM roles that may be assumed.", if_empty=IfEmpty.NOTHING),
        NULL_UNTIL_WRITTEN,
    ] = ()
    iam_groups: Annotated[
        tuple[str, ...],
        Texts(
            "The IAM groups that users join, or whose policies apply to STS credentials.",
            if_empty=IfEmpty.EVERYTHING,
            keeps_blank=True,
            null_value=NullMap(),
        ),
        NULL_UNTIL_WRITTEN,
    ] = ()
    iam_tags: Annotated[
        dict[str, str],
        Metadata("Tags for IAM users.", count_max=50, key_bytes_max=128, value_bytes_max=256),
        NULL_UNTIL_WRITTEN,
    ] = {}
    session_tags: Annotated[
        dict[str, str],
        Metadata("Tags for STS sessions.", count_max=50, key_bytes_max=128, value_bytes_max=256),
        NULL_UNTIL_WRITTEN,
    ] = {}
    default_sts_ttl: Annotated[int, Duration("The default TTL of STS credentials. Defaults to one hour.")] = 0
    max_sts_ttl: Annotated[int, Duration("The maximum TTL of STS credentials.")] = 0
    user_path: Annotated[
        str,
        Text(
            "The IAM path of new users.", pattern=r"/([\x21-\x7e]{0,510}/)?", rule="a path that begins and ends with /"
        ),
    ] = ""
    permissions_boundary_arn: Annotated[str, Text("The ARN of the permissions boundary for IAM users.")] = ""
    external_id: Annotated[str, Text("The external id for assuming a role.")] = ""
    mfa_serial_number: Annotated[str, Text("The serial number or ARN of the MFA device for session_token.")] = ""
    vault_session_names: Annotated[
        bool,
        Boolean("Name the sessions of assumed roles like IAM users, with the caller and the role, as Vault does."),
        Stored(omit_empty=True),
    ] = False
    written: Written = ()
    has_one_path: bool = False
    """Whether only creds/ issues IAM users, and only sts/ other credentials. Writing `arn` sets it."""


class StaticRole(Rotated, frozen=True, kw_only=True):
    """An existing IAM user whose access key is rotated on a schedule.

    password: the access key id and the secret key, joined by ":".
    before: the id of the previous access key.
    id: the user's unique ID; empty if the engine may not read it.
    """

    username: str
    before: str = ""
    id: str = ""

    def __repr__(self) -> str:
        return "<StaticRole>"

    def with_password(self, password: str, now: float) -> Self:
        """Return a copy with a new access key, recording the id of the previous key."""
        return msgspec.structs.replace(super().with_password(password, now), before=self.key[0])

    @property
    def key(self) -> tuple[str, str]:
        """The access key id and the secret key; both are empty if there is no key yet."""
        key_id, _, secret = self.password.partition(":")
        return key_id, secret
