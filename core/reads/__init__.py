"""Serves reads: ordinary ones in batches, by cached decisions, and all others by full evaluation."""
