"""Corrections of the AWS and Azure APIs, where a name that an unset variable left empty removed a protection."""

from holdfast.client.upgrade.corrections.declaration import Correction

_CLIENTS = "your clients and scripts"

CORRECTIONS = (
    Correction(
        feature="AWS and Azure APIs",
        area="KMS keys without a name",
        change="`CreateSecret` and `UpdateSecret` reject a `KmsKeyId` without a key name, such as `alias/`. **It used"
        " to remove the secret's transit key**",
        action='Set the variable. To use no key, send `""`',
        reason="security",
        advisories=("HF-192",),
        wider_access="",
        check=_CLIENTS,
    ),
    Correction(
        feature="AWS and Azure APIs",
        area="denied principals without a name",
        change="A resource policy cannot deny a user or role whose name consists of spaces. The statement used to deny"
        " nobody. `diagnose` reports such a stored policy",
        action="Write the policy with the name",
        reason="safety",
        wider_access="",
        check=_CLIENTS,
    ),
    Correction(
        feature="AWS and Azure APIs",
        area="unknown key usages",
        change="The policy of a self-signed certificate is rejected if its `key_usage` has entries, but no known usage."
        " The certificate used to allow every usage. Stored policies are still renewed",
        action="Use names such as `digitalSignature`",
        reason="security",
        advisories=("HF-193",),
        wider_access="",
        check=_CLIENTS,
    ),
)
