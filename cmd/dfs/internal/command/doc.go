// Package command is what all verbs of dfs share: the global flags, the ways to the leader and to a mount, and the output formats.
package command
