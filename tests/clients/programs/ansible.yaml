- hosts: localhost
  gather_facts: false
  module_defaults:
    group/community.hashi_vault.vault:
      auth_method: approle
      role_id: "{{ lookup('env', 'ROLE_ID') }}"
      secret_id: "{{ lookup('env', 'SECRET_ID') }}"
  tasks:
    - name: Copy a secret, twice
      community.hashi_vault.vault_kv2_write:
        path: app/copy
        data: "{{ lookup('community.hashi_vault.vault_kv2_get', 'app/db').secret }}"
        read_before_write: true
      loop: [1, 2]
    - name: Issue a certificate
      community.hashi_vault.vault_pki_generate_certificate:
        role_name: web
        common_name: web.example.com
      register: issued
    - name: Install it
      ansible.builtin.copy:
        content: "{{ issued.data.data.certificate }}"
        dest: "{{ lookup('env', 'HOME') }}/web.crt"
