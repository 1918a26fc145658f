"""Corrections that keep the outputs of transit, transform, TOTP and identity tokens usable."""

from holdfast.client.upgrade.checks import Findings
from holdfast.client.upgrade.corrections.declaration import Correction, Difference
from holdfast.client.upgrade.survey import Survey

_CLIENTS = "your clients and scripts"
_WRITE = "(POST|holdfast write) "
_DELETE = "(DELETE|holdfast delete) "
_OUTCOME = "status|exit_code"


def find_doubtful_transformations(survey: Survey) -> Findings:
    """Find the FPE transformations that lack a part, or that have an encode_format, which only a node can judge."""
    for mount in survey.mounts("transform"):
        for path, transformation in survey.objects(f"{mount.path}transformation/"):
            if transformation.get("type") != "fpe":
                continue
            template = survey.read(f"{mount.path}template/{transformation['templates'][0]}")
            if not template or not survey.read(f"{mount.path}alphabet/{template['alphabet']}"):
                yield f"{path}: its template or alphabet cannot be read"
            elif template["encode_format"]:
                yield f"{path}: encode_format={template['encode_format']}"


def find_long_lived_tokens(survey: Survey) -> Findings:
    """Find the roles and clients whose tokens outlast the verification_ttl of their key."""
    for namespace in survey.namespaces():
        for folder, field in (("role", "ttl"), ("client", "id_token_ttl")):
            for path, user in survey.objects(f"{namespace}identity/oidc/{folder}/"):
                key = survey.read(f"{namespace}identity/oidc/key/{user['key']}") if user else {}
                if key and user[field] > key["verification_ttl"]:
                    yield path


CORRECTIONS = (
    Correction(
        feature="Transit, transform and TOTP",
        area="FPE formats",
        change="An FPE transformation cannot change to an `encode_format` that rearranges values. An existing one"
        " decodes as before, with a warning. No format encodes a value that would decode to another",
        action="[Repair the transformations](../secrets-engines/transform.md#unsafe-transformations) that `operator"
        " attention` lists after the upgrade",
        reason="safety",
        wider_access="",
        check=find_doubtful_transformations,
    ),
    Correction(
        feature="Transit, transform and TOTP",
        area="FPE templates",
        change="The template and alphabet of an FPE transformation cannot be replaced so that values decode to other"
        " values. With `tweak_source=generated`, `decode` rejects a missing tweak",
        action="Use another transformation; see [Change a template](../secrets-engines/transform.md#change-a-template)",
        reason="safety",
        wider_access="",
        check=_CLIENTS,
        differences=(
            Difference(
                request=f"{_WRITE}transform/(template|alphabet|transformations?|decode)/.*",
                field=_OUTCOME,
                before="20[04]|0",
                after="400|2",
            ),
        ),
    ),
    Correction(
        feature="Transit, transform and TOTP",
        area="deleting tokens by value",
        change="`DELETE` on `transform/tokenized/ROLE` also deletes tokens that are not convergent. Without"
        " `expiration`, it warns if tokens with an expiration time remain",
        action="Repeat earlier deletions with `expiration=any`",
        reason="security",
        advisories=("HF-179",),
        wider_access="A caller who may delete a value's tokens can do so for every kind of token",
        check=_CLIENTS,
        differences=(
            Difference(
                request=f"{_DELETE}transform/tokenized/.*",
                field=f"{_OUTCOME}|warnings",
                after="20[04]|0|.*expiration=any.*",
            ),
        ),
    ),
    Correction(
        feature="OIDC provider",
        area="retired signing keys",
        change="After a rotation, an OIDC key pair stays published until its tokens expire, even if the key's"
        " `verification_ttl` is shorter",
        action="To withdraw a key pair sooner, send `verification_ttl` with `rotate`",
        reason="safety",
        wider_access="A token of a rotated key pair verifies until it expires",
        check=find_long_lived_tokens,
    ),
    Correction(
        feature="OIDC provider",
        area="the default signing key",
        change="Changing `identity/oidc/key/default` before its first use keeps `allowed_client_ids=*`",
        action="To restrict the key, send `allowed_client_ids`",
        reason="Vault",
        wider_access="Every role and client can use the changed key",
        check=_CLIENTS,
    ),
    Correction(
        feature="Transit, transform and TOTP",
        area="HSM keys",
        change="An RSA key does not encrypt with a padding that its HSM cannot decrypt. `keys/NAME/rotate` rotates an"
        " HSM key. Removing a mount or namespace warns of the keys that stay in the HSM, with status 200",
        action="Check that the ciphertexts of your RSA keys in an HSM decrypt",
        reason="safety",
        wider_access="",
        check=_CLIENTS,
    ),
    Correction(
        feature="Transit, transform and TOTP",
        area="transit requests",
        change="`decrypt`, `verify` and `restore` accept [larger requests](../secrets-engines/transit.md#size-limits),"
        " and a batch item whose result would not fit is rejected. `RSA1_5` rejects an OAEP ciphertext",
        action="",
        reason="safety",
        wider_access="",
        check=_CLIENTS,
    ),
    Correction(
        feature="Transit, transform and TOTP",
        area="TOTP and transit parameters",
        change="A TOTP key uses the `digits`, `algorithm`, `period` and `issuer` beside a `url` that omits them. Now"
        " accepted: a colon in a TOTP name, a null `reference`, ECDSA with the hash `none` and, in Vault mode,"
        " importing another private key after a public key",
        action="Import a TOTP key again if its codes are wrong",
        reason="Vault",
        wider_access="In Vault mode, a caller who may import versions can add another private key after a public key",
        check=_CLIENTS,
        differences=(
            Difference(request="(GET|holdfast read) totp/(keys|code)/.*", field="data.(algorithm|digits|period|code)"),
        ),
    ),
)
