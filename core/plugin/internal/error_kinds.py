"""The kinds of rejection within an error class, as the `details` of an error. Vault's API selects statuses by them.

They are not subclasses, because a released client would not recognize a new class on the wire.
"""

from collections.abc import Mapping

MISSING_PARAMETER: Mapping[str, str] = {"kind": "missing_parameter"}
NULL_PARAMETER: Mapping[str, str] = {"kind": "null_parameter"}

UNDECODABLE: Mapping[str, str] = {"kind": "malformed"}
"""A parameter cannot be decoded."""

MISSING_PREREQUISITE: Mapping[str, str] = {"kind": "missing_prerequisite"}
"""A configuration or an object that the request depends on does not exist."""

UNSUITABLE_KEY: Mapping[str, str] = {"kind": "unsuitable_key"}
"""The type or the settings of a key do not allow the operation with these parameters."""

EXPLAINED: Mapping[str, str] = {"kind": "explained"}
"""The message of a lease hook's error holds no secret, so it may be shown and stored with the lease."""

GENERAL_KINDS = MISSING_PARAMETER, NULL_PARAMETER, UNDECODABLE, MISSING_PREREQUISITE, UNSUITABLE_KEY
"""These describe the request that failed, so a caller that reports a subrequest's error replaces them."""
