"""The SSH engine."""

from support.differential import Servers
from support.samples.ssh import PUBLIC

from holdfast.engines.ssh import keys

USERS = {"key_type": "ca", "allow_user_certificates": True, "allowed_users": "ada,bob", "default_user": "ada"}
OTP = {"key_type": "OTP", "default_user": "ada", "cidr_list": "127.0.0.0/8"}


def test_ssh(servers: Servers) -> None:
    with servers.compare("ssh") as api:
        api.post("sys/mounts/ssh", type="ssh")
        api.get("ssh/config/ca", error="keys haven't been configured yet")
        api.get("ssh/public_key", error="")
        api.configure("ssh/config/ca", key_type="ed25519")
        api.reject("ssh/config/ca", "keys are already configured", key_type="ed25519")
        api.get("ssh/public_key", token="")
        private = keys.new_key("ed25519", 0)
        for ending, generate in ((" ca@example.test\n", {}), ("", {"generate_signing_key": False})):
            api.delete("ssh/config/ca")
            api.configure(
                "ssh/config/ca",
                private_key=keys.pem_of(private),
                public_key=keys.public_of(private) + ending,
                **generate,
            )
            api.get("ssh/public_key", token="")
        api.crud(
            "ssh/roles", USERS, {**USERS, "ttl": "1h", "allowed_user_key_lengths": {"rsa": [2048, 4096], "ec": "256"}}
        )

        api.post("ssh/roles/users", **USERS, max_ttl="2h")
        api.post("ssh/sign/users", public_key=PUBLIC)
        api.post("ssh/sign/users", public_key=PUBLIC.split()[1], valid_principals="ada,bob")
        api.post("ssh/issue/users", key_type="ed25519")
        api.reject("ssh/sign/absent", "nknown role", public_key=PUBLIC)
        api.reject("ssh/sign/users", "public_key", public_key="AAAA")
        for phrase, parameters in {
            "is not a valid value for valid_principals": {"valid_principals": "root"},
            "ttl is larger than maximum allowed": {"ttl": "3h"},
            "not on allowed list": {"extensions": {"permit-pty": ""}},
            "not allowed by role": {"cert_type": "host"},
            "setting key_id is not allowed by role": {"key_id": "chosen"},
        }.items():
            api.reject("ssh/sign/users", phrase, public_key=PUBLIC, **parameters)

        api.configure("ssh/roles/otp", **OTP, port=0)
        otp = api.post("ssh/creds/otp", ip="127.0.0.1")["data.key"]
        api.post("ssh/verify", otp=otp)
        api.reject("ssh/verify", "OTP not found", otp=otp)
        api.post("ssh/lookup", ip="127.0.0.1")
        api.post("ssh/lookup", ip="192.0.2.1")

        api.get("ssh/config/zeroaddress", error="")
        api.reject("ssh/config/zeroaddress", "does not exist", roles="absent")
        api.reject("ssh/creds/otp", "IP does not belong to role", ip="192.0.2.1")
        api.configure("ssh/config/zeroaddress", roles="otp")
        api.post("ssh/creds/otp", ip="192.0.2.1")
        api.post("ssh/lookup", ip="192.0.2.1")
        api.delete("ssh/roles/otp")
        api.get("ssh/config/zeroaddress")
        api.delete("ssh/config/zeroaddress")
        api.delete("ssh/tidy/dynamic-keys")
        api.delete("ssh/config/ca")
