"""The phrases that mark a node's warning about an object that is imported whole, but denies more than in Vault.

A warning is only text, so the node builds it from these phrases, and the rehearsal reports it as a difference.
"""

UNUSABLE_CA = "a CA of the role verifies no login"
ENFORCED_RULE = "Holdfast enforces"

STRICTER_THAN_VAULT = (UNUSABLE_CA, ENFORCED_RULE)
