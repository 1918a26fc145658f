"""A mount reads back as it does in Vault, for generated combinations of its type, options, flags and settings."""

import itertools
import random

from support.differential import Servers

TYPES = {"mounts": ("kv-v1", "kv-v2", "kv", "generic", "transit", "openldap"), "auth": ("userpass", "aws-ec2")}
OPTIONS = ({}, {"version": "1"}, {"version": "2"}, {"type": "kv-v2"}, {"version": "2", "Other": "x"})
FLAGS = ("seal_wrap", "external_entropy_access", "local")
SETTINGS = {
    "allowed_managed_keys": ["a", "b"],
    "identity_token_key": "default",
    "trim_request_trailing_slashes": True,
    "passthrough_request_headers": ["X-Trace"],
    "listing_visibility": "unauth",
}
ENGINE_SETTINGS = {"force_no_cache": True}


def test_mounts_read_back_as_in_vault(servers: Servers) -> None:
    draw = random.Random(1)
    cases = [(table, *case) for table, types in TYPES.items() for case in itertools.product(types, OPTIONS)]
    with servers.compare("mounts") as api:
        for number, (table, type_, options) in enumerate(cases):
            path = f"sys/{table}/{type_}-{number}"
            settings = SETTINGS | (ENGINE_SETTINGS if table == "mounts" else {})
            config = {name: value for name, value in settings.items() if draw.random() < 0.5}
            body = {"type": type_, "options": options, "config": config} | {f: draw.random() < 0.5 for f in FLAGS}
            if "version" in options and not type_.startswith("kv"):
                if type_ != "generic":  # Holdfast accepts a version for this name too
                    api.reject(path, "does not allow setting a version", **body)
                continue
            api.configure(path, **body)
            api.post(
                f"{path}/tune", options={"Other": "", "added": "y"}, passthrough_request_headers=["X-B"], seal_wrap=True
            )
            api.get(path)
