"""The default labels of parameters and paths. A declaration's `label` replaces one that would not be clear."""

import re

_ACRONYMS = re.compile(
    "(aad|acme|aia|ami|api|arn|aws|ca|cbc|cidr|cn|cors|crl|csr|db|dn|dr|eab|ec2|gce|gcp|hmac|hsm|http|iam|id|ip|iv|json"
    "|jwks|kdf|jwt|ldap|ldif|mfa|nas|oci|ocsp|oid|oidc|otp|ou|pem|pgp|pkcs7|pss|qr|rsa|san|sha|sha256|ssh|sts|tls|totp|ttl|ui"
    "|uri|url|uuid|vm|vmss|vpc)(s?)"
)

_WORDS = {
    "accesslist": "access list",
    "addr": "address",
    "algs": "algorithms",
    "alt": "alternative",
    "args": "arguments",
    "cas": "check-and-set",
    "cert": "certificate",
    "certs": "certificates",
    "cmpv2": "CMPv2",
    "config": "configuration",
    "denylist": "deny list",
    "displayname": "display name",
    "dns": "DNS",
    "env": "environment",
    "exp": "expiration",
    "ext": "extended",
    "groupattr": "group attribute",
    "iss": "issuer",
    "kubernetes": "Kubernetes",
    "meta": "metadata",
    "num": "number of",
    "pubkeys": "public keys",
    "ref": "reference",
    "roletag": "role tag",
    "userattr": "user attribute",
    "vhost": "virtual host",
    "vhosts": "virtual hosts",
}

_UNCOUNTED = ("s", "list", "library", "deleted")


def label_of(name: str) -> str:
    """Return the label of a parameter: "token_bound_cidrs" becomes "Token bound CIDRs"."""
    text = " ".join(map(_spell, re.split("[-_/]+", name))).strip()
    return text[:1].upper() + text[1:]


def path_label(pattern: str, *, is_list: bool) -> str:
    """Return the label of a path without captures: the list "static-role" becomes "Static roles"."""
    name = pattern.removeprefix("config/")
    return label_of(f"{name}s" if is_list and not name.endswith(_UNCOUNTED) else name)


def _spell(word: str) -> str:
    if word not in _WORDS and (acronym := _ACRONYMS.fullmatch(word)):
        return acronym[1].upper() + acronym[2]
    return _WORDS.get(word, word)
