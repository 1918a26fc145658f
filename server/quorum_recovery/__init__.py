"""`holdfastd recover`: recovery from permanent quorum loss."""
