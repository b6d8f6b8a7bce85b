package replica

import (
	"dfs"
	"dfs/internal/protocol/access"
	"dfs/meta"
	"dfs/object"
	"dfs/proto/logpb"
)

// This file converts the commands of S3.

// objectToProto sets the operation of p, and reports whether it is such a command.
func objectToProto(p *logpb.Command, op meta.Op) bool {
	switch op := op.(type) {
	case *meta.Draft:
		p.Op = &logpb.Command_Draft{Draft: &logpb.Draft{Folder: uint64(op.Folder), Ino: uint64(op.Ino), Layout: uint32(op.Layout), Size: op.Size, Joins: op.Joins}}
	case *meta.Fill:
		p.Op = &logpb.Command_Fill{Fill: &logpb.Fill{Ino: uint64(op.Ino), Extents: slice(op.Extents, extentToProto)}}
	case *meta.Splice:
		r := op.Range
		p.Op = &logpb.Command_Splice{Splice: &logpb.Splice{
			Range: &logpb.CopyRange{From: uint64(r.From), FromOff: r.FromOff, To: uint64(r.To), ToOff: r.ToOff, Len: r.Len}, Written: op.Written,
		}}
	case *meta.Publish:
		p.Op = &logpb.Command_Publish{Publish: &logpb.Publish{
			Spot: spotToProto(op.Spot), Condition: conditionToProto(op.If), Ino: uint64(op.Ino), Drafted: op.Drafted, Layout: uint32(op.Layout), Area: uint64(op.Subvolume),
			Extents: slice(op.Extents, extentToProto), Umask: op.Umask, Etag: []byte(op.Digest.ETag), Checksum: []byte(op.Digest.Checksum), Keeps: op.Keeps,
			Rights: oldRightsToProto(op.Rights), Lock: objectLockToProto(op.Lock), Parts: slice(op.Parts, entranceToProto), Origin: uint32(op.Origin),
			Xattrs: slice(op.Xattrs, func(x object.Xattr) *logpb.Publish_Xattr {
				return &logpb.Publish_Xattr{Name: []byte(x.Name), Value: []byte(x.Value)}
			}),
		}}
	case *meta.DeleteObject:
		p.Op = &logpb.Command_Unpublish{Unpublish: &logpb.Unpublish{
			Spot: spotToProto(op.Spot), Condition: conditionToProto(op.If), Bucket: uint64(op.Bucket), Above: slice(op.Above, entranceToProto),
			Pick: pickToProto(op.Pick), Next: uint64(op.Next), Umask: op.Umask,
		}}
	case *meta.Amend:
		p.Op = &logpb.Command_Amend{Amend: &logpb.Amend{
			Spot: spotToProto(op.Spot), Pick: pickToProto(op.Pick), Lock: objectLockToProto(op.Lock), SetsRetention: op.SetsRetention, SetsHold: op.SetsHold,
		}}
	case *meta.PutVersioning:
		p.Op = &logpb.Command_PutVersioning{PutVersioning: &logpb.PutVersioning{
			Bucket: uint64(op.Bucket), Entries: slice(op.Entries, entranceToProto), Shown: slice(op.Shown, func(ino dfs.Ino) uint64 { return uint64(ino) }),
			Status: uint32(op.Status), Locks: op.Locks, Mode: uint32(op.Mode), Days: uint32(op.Days), Years: uint32(op.Years),
		}}
	case *meta.Order:
		p.Op = &logpb.Command_Order{Order: &logpb.Order{Folder: uint64(op.Folder)}}
	default:
		return false
	}
	return true
}

// objectFromProto returns the operation of p; nil if it is no such command.
func objectFromProto(p *logpb.Command) meta.Op {
	switch op := p.Op.(type) {
	case *logpb.Command_Draft:
		o := op.Draft
		return &meta.Draft{Folder: dfs.Ino(o.Folder), Ino: dfs.Ino(o.Ino), Layout: dfs.Layout(o.Layout), Size: o.Size, Joins: o.Joins}
	case *logpb.Command_Fill:
		return &meta.Fill{Ino: dfs.Ino(op.Fill.Ino), Extents: slice(op.Fill.Extents, extentFromProto)}
	case *logpb.Command_Splice:
		r := op.Splice.Range
		return &meta.Splice{
			Range: meta.CopyRange{From: dfs.Ino(r.GetFrom()), FromOff: r.GetFromOff(), To: dfs.Ino(r.GetTo()), ToOff: r.GetToOff(), Len: r.GetLen()}, Written: op.Splice.Written,
		}
	case *logpb.Command_Publish:
		o := op.Publish
		return &meta.Publish{
			Spot: spotFromProto(o.Spot), If: conditionFromProto(o.Condition), Ino: dfs.Ino(o.Ino), Drafted: o.Drafted, Layout: dfs.Layout(o.Layout), Subvolume: dfs.Ino(o.Area),
			Extents: slice(o.Extents, extentFromProto), Umask: o.Umask, Digest: object.Digest{ETag: string(o.Etag), Checksum: string(o.Checksum)}, Keeps: o.Keeps,
			Lock: objectLockFromProto(o.Lock), Parts: slice(o.Parts, entranceFromProto), Origin: object.Origin(o.Origin),
			Rights: access.OldRights{Mode: o.Rights.GetMode(), GID: o.Rights.GetGid(), ACL: o.Rights.GetAcl(), Closed: o.Rights.GetClosed(), Restores: o.Rights.GetRestores(), UID: o.Rights.GetUid(), Version: o.Rights.GetVersion()},
			Xattrs: slice(o.Xattrs, func(x *logpb.Publish_Xattr) object.Xattr {
				return object.Xattr{Name: string(x.Name), Value: string(x.Value)}
			}),
		}
	case *logpb.Command_Unpublish:
		o := op.Unpublish
		return &meta.DeleteObject{
			Spot: spotFromProto(o.Spot), If: conditionFromProto(o.Condition), Bucket: dfs.Ino(o.Bucket), Above: slice(o.Above, entranceFromProto),
			Pick: pickFromProto(o.Pick), Next: dfs.Ino(o.Next), Umask: o.Umask,
		}
	case *logpb.Command_Amend:
		o := op.Amend
		return &meta.Amend{Spot: spotFromProto(o.Spot), Pick: pickFromProto(o.Pick), Lock: objectLockFromProto(o.Lock), SetsRetention: o.SetsRetention, SetsHold: o.SetsHold}
	case *logpb.Command_PutVersioning:
		o := op.PutVersioning
		return &meta.PutVersioning{
			Bucket: dfs.Ino(o.Bucket), Entries: slice(o.Entries, entranceFromProto), Shown: slice(o.Shown, func(n uint64) dfs.Ino { return dfs.Ino(n) }),
			Versioning: object.Versioning{Status: object.Status(o.Status), Locks: o.Locks, Mode: object.Mode(o.Mode), Days: uint16(o.Days), Years: uint16(o.Years)},
		}
	case *logpb.Command_Order:
		return &meta.Order{Folder: dfs.Ino(op.Order.Folder)}
	}
	return nil
}

func objectLockToProto(l object.Lock) *logpb.ObjectLock {
	if l == (object.Lock{}) {
		return nil
	}
	return &logpb.ObjectLock{Mode: uint32(l.Mode), Until: l.Until, Hold: l.Hold, HoldOff: l.HoldOff}
}

func objectLockFromProto(l *logpb.ObjectLock) object.Lock {
	return object.Lock{Mode: object.Mode(l.GetMode()), Until: l.GetUntil(), Hold: l.GetHold(), HoldOff: l.GetHoldOff()}
}

func pickToProto(p object.Pick) *logpb.Pick {
	if p == (object.Pick{}) {
		return nil
	}
	return &logpb.Pick{Version: uint64(p.Version), Lapsed: p.Lapsed, Bypass: p.Bypass}
}

func pickFromProto(p *logpb.Pick) object.Pick {
	return object.Pick{Version: object.VersionID(p.GetVersion()), Lapsed: p.GetLapsed(), Bypass: p.GetBypass()}
}

func spotToProto(s meta.Spot) *logpb.Spot {
	return &logpb.Spot{Folder: uint64(s.Folder), Key: []byte(s.Key), Uploads: s.Uploads, Unmade: s.Unmade}
}

func spotFromProto(s *logpb.Spot) meta.Spot {
	return meta.Spot{Folder: dfs.Ino(s.GetFolder()), Key: string(s.GetKey()), Uploads: s.GetUploads(), Unmade: s.GetUnmade()}
}

func conditionToProto(c object.Condition) *logpb.Condition {
	if c == (object.Condition{}) {
		return nil
	}
	return &logpb.Condition{Match: []byte(c.Match), NoneMatch: []byte(c.NoneMatch), Size: c.Size, Mtime: c.Mtime, Ino: uint64(c.Ino), Change: c.Change, Rank: c.Rank, OnlyAdds: c.OnlyAdds}
}

func conditionFromProto(c *logpb.Condition) object.Condition {
	if c == nil {
		return object.Condition{}
	}
	return object.Condition{Match: string(c.Match), NoneMatch: string(c.NoneMatch), Size: c.Size, Mtime: c.Mtime, Ino: dfs.Ino(c.Ino), Change: c.Change, Rank: c.Rank, OnlyAdds: c.OnlyAdds}
}

func entranceToProto(e meta.Entrance) *logpb.Entrance {
	return &logpb.Entrance{Folder: uint64(e.Folder), Name: []byte(e.Name), Ino: uint64(e.Ino)}
}

func entranceFromProto(e *logpb.Entrance) meta.Entrance {
	return meta.Entrance{Folder: dfs.Ino(e.Folder), Name: string(e.Name), Ino: dfs.Ino(e.Ino)}
}

func oldRightsToProto(r access.OldRights) *logpb.Publish_OldRights {
	if r.Mode|r.GID|r.Closed == 0 && len(r.ACL) == 0 {
		return nil
	}
	return &logpb.Publish_OldRights{Mode: r.Mode, Gid: r.GID, Acl: r.ACL, Closed: r.Closed, Restores: r.Restores, Uid: r.UID, Version: r.Version}
}
