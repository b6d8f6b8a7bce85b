// Package move writes committed bytes again, for conversion, compaction and defragmentation.
//
// It needs no lease: the leader drops the move of bytes that a program has overwritten meanwhile.
package move
