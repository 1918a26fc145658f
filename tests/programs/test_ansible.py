"""Ansible's collection community.hashi_vault."""

import pytest
from support.programs.workstation import SOURCES, Workstation


@pytest.mark.both_modes
def test_playbook_reads_writes_and_issues_a_certificate(workstation: Workstation) -> None:
    api = workstation.api
    api.write("secret/data/app/db", data={"password": "correct-horse"})
    api.write("sys/mounts/pki", type="pki")
    root = api.write("pki/root/generate/internal", common_name="Root", key_type="ec", ttl="24h")["data"]
    api.write("pki/roles/web", allow_any_name=True, key_type="ec", ttl="1h")
    workstation.grant({"secret/data/app/*": "create read update", "pki/issue/web": "update"})
    workstation.use_approle()
    workstation.run(
        "export ANSIBLE_HASHI_VAULT_AUTH_METHOD=approle\n"
        "export ANSIBLE_HASHI_VAULT_ROLE_ID=$ROLE_ID ANSIBLE_HASHI_VAULT_SECRET_ID=$SECRET_ID\n"
        f"ansible-playbook {SOURCES}/ansible.yaml < /dev/null"
    )
    copy = api.read("secret/data/app/copy")
    assert copy["data"] == {"password": "correct-horse"}
    assert copy["metadata"]["version"] == 1, "the repeated task changes nothing"
    (workstation.home / "root.crt").write_text(root["certificate"])
    workstation.run("openssl verify -CAfile root.crt -verify_hostname web.example.com web.crt")
