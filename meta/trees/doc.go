// Package trees clones, removes and sums up trees at the leader. See docs/trees.md.
package trees
