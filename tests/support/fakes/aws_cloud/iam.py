"""IAM's actions. Their parameters, results and error codes follow the model."""

from typing import Any, NamedTuple

from support.fakes.aws_cloud.model import InvalidRequest
from support.fakes.aws_cloud.state import AwsError, Key, Principal, State, secret_of, timestamp

_KEYS_MAX = 2
"""Source: IAM's page "Manage access keys for IAM users"."""


class Attachment(NamedTuple):
    """The parameter that names an attachment, the actions for it, and the list's field in the result."""

    parameter: str
    removal: str
    listing: str
    items: str
    addition: str = ""


ATTACHMENTS = {
    "keys": Attachment("AccessKeyId", "DeleteAccessKey", "ListAccessKeys", "AccessKeyMetadata"),
    "inline_policies": Attachment("PolicyName", "DeleteUserPolicy", "ListUserPolicies", "PolicyNames", "PutUserPolicy"),
    "policies": Attachment(
        "PolicyArn", "DetachUserPolicy", "ListAttachedUserPolicies", "AttachedPolicies", "AttachUserPolicy"
    ),
    "groups": Attachment("GroupName", "RemoveUserFromGroup", "ListGroupsForUser", "Groups", "AddUserToGroup"),
    "mfa_devices": Attachment("SerialNumber", "DeactivateMFADevice", "ListMFADevices", "MFADevices"),
    "ssh_keys": Attachment("SSHPublicKeyId", "DeleteSSHPublicKey", "ListSSHPublicKeys", "SSHPublicKeys"),
    "certificates": Attachment("CertificateId", "DeleteSigningCertificate", "ListSigningCertificates", "Certificates"),
    "service_credentials": Attachment(
        "ServiceSpecificCredentialId",
        "DeleteServiceSpecificCredential",
        "ListServiceSpecificCredentials",
        "ServiceSpecificCredentials",
    ),
}
"""With the password, all that prevents a user's deletion. Source: the model, DeleteUser."""


def perform(state: State, caller: Key, action: str, parameters: dict[str, Any]) -> Any:
    """Return an action's result. Raises AwsError."""
    if action == "CreateUser":
        return _create_user(state, parameters)
    if action == "DeleteVirtualMFADevice":  # source: the model, which requires the deactivation first
        if any(parameters["SerialNumber"] in user.attachments.get("mfa_devices", ()) for user in state.users.values()):
            raise AwsError("DeleteConflict")
        return {}
    if action == "GetRole":
        return _describe("Role", _find(state, state.roles, parameters["RoleName"]))
    user = _find(state, state.users, parameters.get("UserName", caller.owner.name))
    match action:
        case "GetUser":
            return _describe("User", user)
        case "CreateAccessKey":
            return _create_key(state, user)
        case "TagUser":
            user.tags += parameters["Tags"]
        case "DeleteLoginProfile":
            if not user.attachments.pop("password", None):
                raise AwsError("NoSuchEntity", f"Login Profile for User {user.name} cannot be found.")
        case "DeleteUser":
            if remaining := [kind for kind, names in user.attachments.items() if names]:
                raise AwsError("DeleteConflict", f"Cannot delete entity, must delete {remaining[0]} first.")
            state.delete_user(user.name)
        case _:
            return _perform_on_attachment(state, user, action, parameters)
    return {}


def _find(state: State, principals: dict[str, Principal], name: str) -> Principal:
    if name not in principals or state.clock() < principals[name].visible_at:
        raise AwsError("NoSuchEntity", f"The entity with name {name} cannot be found.")
    return principals[name]


def _describe(kind: str, principal: Principal) -> Any:
    fields = {f"{kind}Name": principal.name, f"{kind}Id": principal.unique_id, "Arn": principal.arn}
    return {kind: fields | {"CreateDate": timestamp(principal.created_at), "Tags": principal.tags}}


def _create_user(state: State, parameters: dict[str, Any]) -> Any:
    if parameters["UserName"] in state.users:
        raise AwsError("EntityAlreadyExists")
    user = state.add_user(parameters["UserName"], parameters.get("Path", "/"))
    user.tags += parameters.get("Tags", [])
    user.visible_at = state.clock() + state.delay_s
    return _describe("User", user)


def _create_key(state: State, user: Principal) -> Any:
    if len(user.attachments["keys"]) >= _KEYS_MAX:
        raise AwsError("LimitExceeded", f"Cannot exceed quota for AccessKeysPerUser: {_KEYS_MAX}")
    key_id = state.add_key(user.name)
    state.keys[key_id].visible_at = state.clock() + state.delay_s
    return {"AccessKey": _describe_attachment(state, user, "keys", key_id) | {"SecretAccessKey": secret_of(key_id)}}


def _describe_attachment(state: State, user: Principal, kind: str, name: str) -> Any:
    if kind == "inline_policies":
        return name
    fields = {ATTACHMENTS[kind].parameter: name}
    if kind == "keys":
        created_at = state.keys.get(name, user).created_at
        fields |= {"UserName": user.name, "Status": "Active", "CreateDate": timestamp(created_at)}
    return fields


def _list_page(state: State, user: Principal, kind: str, parameters: dict[str, Any]) -> Any:
    names = sorted(name for name in user.attachments[kind] if name > parameters.get("Marker", ""))
    page = names[: min(state.page_size, parameters.get("MaxItems", 100))]
    continuation = {"IsTruncated": "false"} if page == names else {"IsTruncated": "true", "Marker": page[-1]}
    return {ATTACHMENTS[kind].items: [_describe_attachment(state, user, kind, name) for name in page], **continuation}


def _perform_on_attachment(state: State, user: Principal, action: str, parameters: dict[str, Any]) -> Any:
    for kind, attachment in ATTACHMENTS.items():
        names = user.attachments[kind]
        name = parameters.get(attachment.parameter)
        if action == attachment.listing:
            return _list_page(state, user, kind, parameters)
        if action == attachment.addition:
            if name not in names:
                names.append(name)
            return {}
        if action == attachment.removal:
            if name not in names:
                raise AwsError("NoSuchEntity", f"{name} cannot be found.")
            names.remove(name)
            state.keys.pop(name, None)
            return {}
    raise InvalidRequest("the mock does not implement this action")
