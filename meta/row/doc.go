// Package row is the disk format of the metadata: the keys, and the encoding of each stored value. docs/formats.md describes them.
//
// It reads and writes no table, and knows no command. A decoder refuses what it does not know, so that an older program never
// misreads a newer row. "dfs meta dump" prints the names of the fields, so a renamed field needs a tag with its old name.
package row
