package object

import (
	"crypto/sha256"
	"encoding/hex"
	"strings"
	"unicode/utf8"

	"dfs"
)

// A key is cut behind each slash into parts. A part with a slash is a folder, and the last part is a file. So parts sort as
// their keys do. Most parts are stored under their own text. These rules are part of the disk format.

// Beginnings of the names that stand for other parts.
const (
	reserved     = ".s3-"
	filePrefix   = reserved + "f-"
	folderPrefix = reserved + "d-"
	hashPrefix   = reserved + "h-" // the part is too long for a name, so the inode has it
)

// UploadsName is the folder of a bucket that has its unfinished uploads. No key leads into it.
const UploadsName = reserved + "uploads"

// Cut returns the first part of a key, and the rest.
func Cut(key string) (part, rest string) {
	if i := strings.IndexByte(key, '/'); i >= 0 {
		return key[:i+1], key[i+1:]
	}
	return key, ""
}

// IsFolder reports whether a part is that of a folder.
func IsFolder(part string) bool { return strings.HasSuffix(part, "/") }

func isPlain(text string) bool {
	switch text {
	case "", ".", "..", dfs.SnapshotsName, dfs.TrashName, dfs.SnapshotsLongName, dfs.TrashLongName:
		return false
	}
	return len(text) <= dfs.NameMax && !strings.HasPrefix(text, reserved)
}

// Name returns the usual name of a part.
func Name(part string) string {
	if text := strings.TrimSuffix(part, "/"); isPlain(text) {
		return text
	}
	return Escaped(part)
}

// Escaped returns the name of a part that cannot have its own text: for instance of the file a beside the folder a.
func Escaped(part string) string {
	name := filePrefix + part
	if text, is := strings.CutSuffix(part, "/"); is {
		name = folderPrefix + text
	}
	if len(name) <= dfs.NameMax {
		return name
	}
	sum := sha256.Sum256([]byte(part))
	return hashPrefix + hex.EncodeToString(sum[:])
}

// Path returns the usual path of a key's file below its bucket.
func Path(key string) string {
	part, rest := Cut(key)
	if !IsFolder(part) {
		return Name(part)
	}
	return Name(part) + "/" + Path(rest)
}

// KeyOf is the opposite of Path, and also takes the escaped name of a file. If a name is hashed, it returns only the parts before.
func KeyOf(path string) (key string, whole bool) {
	for rest := path; rest != ""; {
		var name string
		name, rest = Cut(rest)
		if IsHashed(name) {
			return key, false
		} else if IsEscaped(name) {
			name = name[min(len(name), len(filePrefix)):]
		}
		key += name
	}
	return key, true
}

// IsEscaped reports whether a name is not its own part.
func IsEscaped(name string) bool { return strings.HasPrefix(name, reserved) }

// IsHashed reports whether only the inode knows the part of a name.
func IsHashed(name string) bool { return strings.HasPrefix(name, hashPrefix) }

// PartOf returns the part that an entry stands for; false if no key leads to it. long is the part that its inode has.
func PartOf(name string, mode uint32, long string) (part string, ok bool) {
	folder := mode == dfs.TypeDir
	if !folder && mode != dfs.TypeFile || !utf8.ValidString(name) {
		return "", false
	}
	if part = name; IsEscaped(name) {
		part = name[min(len(name), len(filePrefix)):]
	}
	if IsHashed(name) {
		part = long
	} else if folder {
		part += "/"
	}
	return part, IsFolder(part) == folder && (Name(part) == name || !folder && Escaped(part) == name)
}
