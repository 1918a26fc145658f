"""The actions of STS. Their parameters, results and default durations follow the model."""

from typing import Any

from support.fakes.aws_cloud.model import InvalidRequest
from support.fakes.aws_cloud.state import ACCOUNT, AwsError, Key, State, secret_of, timestamp


def perform(state: State, caller: Key, action: str, parameters: dict[str, Any]) -> Any:
    """Return an action's result. Raises AwsError."""
    match action:
        case "GetCallerIdentity":
            return _identify(caller)
        case "AssumeRole":
            return _assume_role(state, parameters)
        case "GetFederationToken" | "GetSessionToken":
            key_id = state.add_session(caller.owner, "", parameters.get("DurationSeconds", 43_200))
            return {"Credentials": _describe_credentials(state, key_id)}
    raise InvalidRequest("the mock does not implement this action")


def _identify(key: Key) -> dict[str, str]:
    """A session's ARN omits its role's path. Source: IAM's page "IAM identifiers"."""
    if not key.session:
        return {"Account": ACCOUNT, "Arn": key.owner.arn, "UserId": key.owner.unique_id}
    arn = f"arn:aws:sts::{ACCOUNT}:assumed-role/{key.owner.name}/{key.session}"
    return {"Account": ACCOUNT, "Arn": arn, "UserId": f"{key.owner.unique_id}:{key.session}"}


def _assume_role(state: State, parameters: dict[str, Any]) -> Any:
    """A duration above the role's maximum is rejected, not shortened. Source: the model, DurationSeconds."""
    role = next((role for role in state.roles.values() if role.arn == parameters["RoleArn"]), None)
    if role is None:
        raise AwsError("AccessDenied", f"Not authorized to perform sts:AssumeRole on {parameters['RoleArn']}")
    duration_s = parameters.get("DurationSeconds", 3600)
    if duration_s > state.session_s_max:
        message = "The requested DurationSeconds exceeds the MaxSessionDuration set for this role."
        raise AwsError("ValidationError", message)
    key_id = state.add_session(role, parameters["RoleSessionName"], duration_s)
    identity = _identify(state.keys[key_id])
    user = {"Arn": identity["Arn"], "AssumedRoleId": identity["UserId"]}
    return {"Credentials": _describe_credentials(state, key_id), "AssumedRoleUser": user}


def _describe_credentials(state: State, key_id: str) -> dict[str, str]:
    return {
        "AccessKeyId": key_id,
        "SecretAccessKey": secret_of(key_id),
        "SessionToken": "session-token",
        "Expiration": timestamp(state.keys[key_id].expires_at),
    }
