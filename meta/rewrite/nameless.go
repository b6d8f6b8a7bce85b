package rewrite

import (
	"context"
	"errors"
	"slices"
	"time"

	"dfs"
	"dfs/internal/wait"
	"dfs/meta"
	"dfs/meta/row"
)

// A large S3 upload, and a file that is open with O_TMPFILE, get their names only at the end. No walk finds them before,
// and they keep the policy of their beginning. So a conversion waits for their names, or fails.

const namelessPatience = time.Minute

var errNameless = errors.New("an S3 upload or O_TMPFILE file in this folder has begun with the old policy, and has no name yet: run the conversion again when it has ended")

// awaitingNames returns the folders with such files that have another policy than they. A removal may bring files
// back to its folder, so that counts too, with the value true.
func awaitingNames(v meta.View) (map[dfs.Ino]bool, error) {
	folders := map[dfs.Ino]bool{}
	removals, err := v.Removals()
	if err != nil {
		return nil, err
	}
	for _, j := range removals {
		folders[j.Folder] = true
	}
	for after := dfs.Ino(0); ; {
		page, err := v.Orphans(after, convertPage)
		if err != nil || len(page) == 0 {
			return folders, err
		}
		for _, after = range page {
			var folder *row.Inode
			in, err := v.InodeRow(after)
			if in != nil && in.Flags&dfs.FlagTmpfile != 0 && in.Parent != 0 {
				folder, err = v.InodeRow(in.Parent)
			}
			if err != nil {
				return nil, err
			}
			// The completion of a multipart upload copies parts that have another policy.
			if folder != nil && folder.Layout != in.Layout && !folder.S3.Uploads && !folders[folder.Ino] {
				folders[folder.Ino] = false
			}
		}
	}
}

// awaitNames waits until some folders have no such files, or counts them as left out.
func (c *conversion) awaitNames(ctx context.Context, folders []dfs.Ino) error {
	for end := time.Now().Add(namelessPatience); len(folders) > 0 && time.Now().Before(end) && wait.For(ctx, jobsRetry); {
		err := c.jobs.group.Node().Frozen(func(v meta.View) error {
			still, err := awaitingNames(v)
			folders = slices.DeleteFunc(folders, func(folder dfs.Ino) bool {
				removes, waits := still[folder]
				if removes { // a job always ends
					end = time.Now().Add(namelessPatience)
				}
				return !waits
			})
			return err
		})
		if err != nil {
			return err
		}
	}
	if err := ctx.Err(); err != nil {
		return err
	}
	for _, folder := range folders {
		c.skip(folder, errNameless)
	}
	return nil
}
