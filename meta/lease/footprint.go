package lease

import (
	"slices"

	"dfs"
	"dfs/meta"
)

// Footprint returns the names and inodes that commands concern. victims are the names whose inodes change too.
func Footprint(commands []meta.Command) (names, victims []Name, inos []dfs.Ino) {
	for i := range commands {
		switch op := commands[i].Op.(type) {
		case *meta.Create:
			names = append(names, Name{op.Parent, op.Name})
			inos = append(inos, op.Parent)
		case *meta.Link:
			names = append(names, Name{op.Parent, op.Name})
			inos = append(inos, op.Parent, op.Ino)
		case *meta.Unlink:
			victims = append(victims, Name{op.Parent, op.Name})
			inos = append(inos, op.Parent)
		case *meta.Rmdir:
			victims = append(victims, Name{op.Parent, op.Name})
			inos = append(inos, op.Parent)
		case *meta.Rename:
			victims = append(victims, Name{op.Parent, op.Name}, Name{op.NewParent, op.NewName})
			inos = append(inos, op.Parent, op.NewParent)
		case *meta.SetAttr:
			inos = append(inos, op.Ino)
		case *meta.SetXattr:
			inos = append(inos, op.Ino)
		case *meta.RemoveXattr:
			inos = append(inos, op.Ino)
		case *meta.Fallocate:
			inos = append(inos, op.Ino)
		case *meta.CopyRange:
			inos = append(inos, op.From, op.To)
		case *meta.SetPolicy:
			inos = append(inos, op.Ino)
		case *meta.Recover:
			if op.Into == 0 {
				names = append(names, Name{op.Folder, op.Name})
			}
			inos = append(inos, max(op.Folder, op.Into))
		case *meta.Untrash:
			names = append(names, Name{op.Folder, op.Name})
			inos = append(inos, op.Folder, op.Ino)
		case *meta.StartTreeJob, *meta.Prune, *meta.EndTreeJob, *meta.MakeVolume, *meta.RemoveVolume:
			n, v, i := treeFootprint(op)
			names, victims, inos = append(names, n...), append(victims, v...), append(inos, i...)
		case *meta.Fill, *meta.Splice, *meta.Publish, *meta.Unpublish:
			v, i := objectFootprint(op)
			victims, inos = append(victims, v...), append(inos, i...)
		case *meta.Commit:
			for _, f := range op.Files {
				if !f.Move { // a move changes nothing that a program sees
					inos = append(inos, f.Ino)
				}
			}
		}
	}
	for i, ino := range inos {
		inos[i] = Present(ino)
	}
	inos = slices.DeleteFunc(inos, dfs.Ino.IsHidden)
	slices.Sort(inos)
	return append(names, victims...), victims, slices.Compact(inos)
}

// treeFootprint is footprint for the commands of tree jobs and volumes.
func treeFootprint(op meta.Op) (names, victims []Name, inos []dfs.Ino) {
	switch op := op.(type) {
	case *meta.StartTreeJob:
		if op.Kind == meta.JobRemove {
			return nil, []Name{{op.Folder, op.Name}}, []dfs.Ino{op.Folder}
		}
	case *meta.MakeVolume:
		return []Name{{op.Volume.Folder, op.Volume.Name}}, nil, []dfs.Ino{op.Volume.Folder}
	case *meta.RemoveVolume:
		if op.Folder != 0 {
			return nil, []Name{{op.Folder, op.Name}}, []dfs.Ino{op.Folder}
		}
	case *meta.Prune:
		for _, e := range op.Entries {
			names, inos = append(names, Name{e.Folder, e.Name}), append(inos, e.Folder, e.Ino)
		}
	case *meta.EndTreeJob:
		if op.Top != 0 {
			return []Name{{op.Folder, op.Name}}, nil, []dfs.Ino{op.Folder, op.Top}
		}
	}
	return names, nil, inos
}

// objectFootprint is footprint for the commands of S3. A mount may have a speculative lease on a draft.
func objectFootprint(op meta.Op) (victims []Name, inos []dfs.Ino) {
	var spot meta.Spot
	switch op := op.(type) {
	case *meta.Fill:
		return nil, []dfs.Ino{op.Ino}
	case *meta.Splice:
		return nil, []dfs.Ino{op.Range.To}
	case *meta.Publish:
		if spot = op.Spot; op.Drafted {
			inos = append(inos, op.Ino)
		}
	case *meta.Unpublish:
		spot = op.Spot
		for _, e := range op.Above {
			victims, inos = append(victims, Name{e.Folder, e.Name}), append(inos, e.Folder)
		}
	}
	for _, name := range spot.Names() {
		victims = append(victims, Name{spot.Folder, name})
	}
	return victims, append(inos, spot.Folder)
}
