"""Resource quotas: rate limits and lease count limits."""
