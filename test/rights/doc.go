// Package rights tests who can read what, today and in the history, on kernel mounts.
//
// Several users make random changes by system calls and by the dfs tool. A plain model in memory makes the same
// changes, and says which ones must fail. After each step all users try to read files and folders: today, in
// each snapshot from each folder, and in the trash. They also read the change feed. The model follows the manual, and shares no code with the product.
package rights
