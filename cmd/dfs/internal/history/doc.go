// Package history has the verbs for old versions of files: snapshot, log, trash, purge and free-space. It reaches the cluster
// only through a command.Env.
package history
