package object

import (
	"fmt"
	"strings"
)

// Upload is an unfinished multipart upload. Its keys in the folder of uploads are part of the disk format:
//
//	UID/keys/KEY\x01ID   the record: an empty file with the policy and the xattrs of the object
//	UID/parts/ID/NUMBER  a part
//	UID/parts/ID/-NAME   a note of the gateway
//
// Each user has a folder that is closed to others, because the object may go to such a folder.
type Upload struct {
	User    string // as UploadsOf returns it
	Key, ID string
}

// What follows the folder of a user.
const (
	RecordPrefix = "keys/"
	PartPrefix   = "parts/"
	recordMark   = "\x01"
)

// UploadIDLength is the number of hexadecimal digits of an id.
const UploadIDLength = 32

// UploadXattr has the id of the upload that has made an object.
const UploadXattr = "upload"

// UploadsOf returns the prefix of a user's uploads.
func UploadsOf(uid uint32) string { return fmt.Sprint(uid, "/") }

// IsUploadID reports whether a text has the form of an id.
func IsUploadID(id string) bool {
	return len(id) == UploadIDLength && strings.Trim(id, "0123456789abcdef") == ""
}

// Record returns the key of the record. Without an id, that is the prefix of all records for the object.
func (u Upload) Record() string { return u.User + RecordPrefix + u.Key + recordMark + u.ID }

// Parts returns the prefix of the parts.
func (u Upload) Parts() string { return u.User + PartPrefix + u.ID + "/" }

// UploadOf is the opposite of Upload.Record.
func UploadOf(record string) (u Upload, ok bool) {
	user, rest, _ := strings.Cut(record, RecordPrefix)
	i := strings.LastIndex(rest, recordMark)
	if i < 0 {
		return u, false
	}
	return Upload{user, rest[:i], rest[i+1:]}, IsUploadID(rest[i+1:])
}
