"""Random histories of logins, token creations, renewals and revocations, on Holdfast in Vault mode and on Vault.

    history.py        the state machine
    observer.py       compares the tokens after each step, and entities.py their entities
    judge.py          accepts the listed differences
    products.py       sends one request to both products
    methods.py        what an auth method contributes to a history, and AppRole
    ldap_method.py    LDAP, with the servers in directories.py
    oidc_method.py    JWT and OIDC, with the server in provider.py

Vault is the model: no code here predicts a result. A difference fails the test unless known/histories.yaml lists it,
and the manual's page of differences is generated from that list. A difference is listed only for a situation, which
the step names. The statuses and messages of errors are left to the other differential tests.
"""
