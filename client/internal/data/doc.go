// Package data has the bytes of files that the leader lacks, and the extents that say where committed bytes are.
//
// It makes no request, and knows no lease. The caller's lock of a file guards that file's values; only ExtentCache has a lock of its
// own.
package data
