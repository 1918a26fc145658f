"""Point-in-time restore of secrets, from their version history or from a cluster snapshot."""
