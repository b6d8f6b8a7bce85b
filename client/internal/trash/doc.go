// Package trash finds out whether the trash may take a file, so that only such a file is written back before its removal.
//
// It asks the leader for the rules of folders, and touches no file.
package trash
