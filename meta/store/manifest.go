package store

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	iofs "io/fs"
	"math/bits"
	"path/filepath"

	"github.com/cockroachdb/pebble/v2"

	"dfs/internal/disk"
)

// The manifest is Pebble's list of tables, a log in the format of LevelDB. Pebble takes any bad record for the end that
// a crash has torn, and then deletes the tables that later records name. So the store checks the manifest first.
//
//	chunk: checksum 4 | length 2 | kind 1 | payload; no chunk crosses the end of a block
const (
	manifestBlock = 32 << 10
	manifestMax   = 1 << 30
	chunkHeader   = 7
	chunkWhole    = 1 // a record of one chunk
	chunkFirst    = 2 // the first of several
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// verifyManifest reads the manifest in Pebble's folder, if there is one.
func verifyManifest(fs disk.FS, dir string) error {
	desc, err := pebble.Peek(dir, pebbleFS(fs))
	if err != nil || !desc.Exists {
		return nil // Open says what is wrong, or makes the folder
	}
	b, err := disk.ReadFile(fs, desc.ManifestFilename, manifestMax)
	if errors.Is(err, iofs.ErrNotExist) {
		return nil // Pebble has just begun another one
	}
	for off := 0; off < len(b) && err == nil; {
		rest := restOfBlock(b, off)
		switch n := chunkBytes(rest); {
		case n > 0:
			off += n
		case len(rest) < chunkHeader:
			off += len(rest)
		case recordFollows(b, off) || oneBitOff(rest):
			err = fmt.Errorf("%s: bad record at %d", filepath.Base(desc.ManifestFilename), off)
		default:
			return nil // torn
		}
	}
	return AsDamage(err)
}

func restOfBlock(b []byte, off int) []byte {
	return b[off:min(len(b), off-off%manifestBlock+manifestBlock)]
}

// chunkBytes returns the size of the chunk at the start of b; 0 if there is no sound one.
func chunkBytes(b []byte) int {
	if len(b) < chunkHeader {
		return 0
	}
	const mask = 0xa282ead8
	n := chunkHeader + int(binary.LittleEndian.Uint16(b[4:]))
	if n > len(b) || bits.RotateLeft32(crc32.Checksum(b[6:n], castagnoli), 17)+mask != binary.LittleEndian.Uint32(b) {
		return 0
	}
	return n
}

// recordFollows reports whether a sound record begins after off. Pebble syncs each record before it writes the next.
func recordFollows(b []byte, off int) bool {
	for off++; off+chunkHeader <= len(b); off++ {
		if kind := b[off+6]; (kind == chunkWhole || kind == chunkFirst) && chunkBytes(restOfBlock(b, off)) > 0 {
			return true
		}
	}
	return false
}

// oneBitOff reports whether one flipped bit explains a bad chunk. A zero at either end may be an unwritten sector instead.
func oneBitOff(b []byte) bool {
	for i, was := range b {
		if was == 0 && (i == 0 || i == len(b)-1) {
			continue
		}
		for bit := range 8 {
			b[i] = was ^ 1<<bit
			sound := chunkBytes(b) > 0
			if b[i] = was; sound {
				return true
			}
		}
	}
	return false
}
