"""Corrections of the commands and screens for whole KV folders."""

from holdfast.client.upgrade.corrections.declaration import Correction

CORRECTIONS = (
    Correction(
        feature="KV secrets",
        area="recursive deletion",
        change="`kv delete -recursive` and the UI's folder deletion keep and name a secret if the token has `delete` on"
        " the `data/` path of a folder above it, but a narrower rule withholds that from the secret. They used to"
        " delete it through `delete/`. A token that has only `update` on `delete/` still deletes a whole folder",
        action="To delete such a secret, use `kv delete -versions`, or grant `delete` on its `data/` path",
        reason="safety",
        wider_access="",
        check="the policies of those who delete folders",
    ),
)
