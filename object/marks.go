package object

import (
	"fmt"
	"regexp"
	"strings"

	"dfs"
)

// The inode of an object has facts that cp, rsync and backup programs would lose. So mounts show them as extended attributes.
// Backups keep these for years: their form is part of the disk format.
const (
	DigestXattr   = XattrPrefix + "digest"   // see Digest.For
	LongXattr     = XattrPrefix + "name"     // the part of a key that a hashed name stands for
	ReplacedXattr = XattrPrefix + "replaced" // a file under the usual name has replaced this object
)

// For returns the value of DigestXattr: the size and mtime for which the digest holds, the ETag and the checksum.
// Editors copy extended attributes onto new bytes too, and only the mtime shows that.
func (d Digest) For(a *dfs.Attr) string {
	if d.ETag == "" {
		return ""
	}
	return strings.TrimSpace(stampOf(a) + d.ETag + " " + d.Checksum)
}

func stampOf(a *dfs.Attr) string {
	if a.IsDir() {
		return "folder "
	}
	return fmt.Sprintf("%d %d.%09d ", a.Size, a.Mtime.Sec, a.Mtime.Nsec)
}

// QuickStamp is what rsync compares before it skips the data of a file.
func QuickStamp(a *dfs.Attr) string { return fmt.Sprint(a.Size, a.Mtime.Sec) }

// digestForm keeps what a user has set out of the syntax of HTTP and XML.
var digestForm = regexp.MustCompile(`^([0-9a-f-]{1,64})(?: ([A-Z0-9]{1,16} [\w+/=-]{1,128}))?$`)

// DigestOf reads a value of DigestXattr. The result is empty unless the value is about these bytes.
func DigestOf(value string, a *dfs.Attr) Digest {
	rest, holds := strings.CutPrefix(value, stampOf(a))
	if m := digestForm.FindStringSubmatch(rest); holds && m != nil {
		return Digest{m[1], m[2]}
	}
	return Digest{}
}

// IsLongPart reports whether a value of LongXattr can be the part of a file, or of a folder.
func IsLongPart(value string, folder bool) bool {
	_, rest := Cut(value)
	return rest == "" && len(value) <= UploadKeyMax && IsText(value) && IsFolder(value) == folder && IsHashed(Escaped(value))
}

// ShowsSkip reports whether a new value of DigestXattr is from other data with the same QuickStamp as a file that has a digest.
// rsync has then taken the two for equal, and copies only the attributes.
func ShowsSkip(value string, a *dfs.Attr, has Digest) bool {
	fields := strings.Fields(value)
	return a.IsFile() && has.ETag != "" && strings.HasPrefix(value, QuickStamp(a)+".") && len(fields) > 2 &&
		fields[2] != has.ETag && strings.Contains(fields[2], "-") == strings.Contains(has.ETag, "-")
}

// GrantsXattr has the ACL that S3 has given an object.
const GrantsXattr = XattrPrefix + "acl"

// IsLabel reports whether an extended attribute is a part of a version. S3 changes only tags and the ACL without a new one.
func IsLabel(name string) bool {
	return strings.HasPrefix(name, XattrPrefix) && name != GrantsXattr && name != XattrPrefix+"tags" && name != XattrPrefix+TagsFor
}

// LinksMax is how many hard links a file can have in a bucket with versions.
const LinksMax = 16
