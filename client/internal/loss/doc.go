// Package loss remembers which files and folders have lost a write or a change, until a program has been told.
// It touches only the journal, and calls nothing while it holds its lock.
package loss
