// Package model is a simple file system in memory: the oracle that tests compare meta with. It keeps everything in
// maps and pointers, and a file as one cell per byte. Where meta keeps a counter, the model counts. It follows the
// manual pages, and shares no code with meta.
package model
