// Package diskcache keeps pages of records on a disk of the client's machine.
//
// Committed bytes never change, so no page is stale. Each read compares the checksum of each page, so the cache needs no
// sync: a torn or damaged page is a miss. Programs never wait long for the disk, and never see its errors.
//
// The cache has one sparse file for each chunk (file.go). A full cache gives up only chunks that no program has read for
// an hour (room.go). A program that reads more than fits, again and again, so finds the part that does fit.
//
// Cache.reserving and Cache.changing are channels, because the cache holds these locks over the disk. It takes them in
// that order, and before Cache.mu.
package diskcache
