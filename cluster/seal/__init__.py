"""The seal: Shamir key shares, initialization, unsealing, sealing and key rotation. See DESIGN.md."""
