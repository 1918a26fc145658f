"""The route of managed keys, which releases reported as not implemented."""

from holdfast.client.upgrade.corrections.declaration import Correction, Difference

_LIST = "LIST sys/managed-keys/pkcs11"

CORRECTIONS = (
    Correction(
        feature="PKI and SSH",
        area="the list of managed keys",
        change="Listing `sys/managed-keys/pkcs11` returns the [managed keys](../operations/hsm.md#ca-keys), or 404 if"
        " there are none. It returned 405",
        action="",
        reason="Vault",
        wider_access="",
        check="your clients and scripts",
        differences=(
            Difference(request=_LIST, field="status", before="405", after="404"),
            Difference(request=_LIST, field=r"X-Holdfast-Error\.reason", before="UNIMPLEMENTED", after="<absent>"),
        ),
    ),
)
