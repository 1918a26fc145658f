"""The cluster's time: its agreement, its distribution and the hold on purges."""
