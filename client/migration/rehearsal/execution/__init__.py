"""Uses each role and key on the throwaway node, and compares the results with what the snapshot predicts."""
