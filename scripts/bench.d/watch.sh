# shellcheck shell=bash disable=SC2154,SC2034 # scripts/bench has the variables
# scripts/bench watch: how late the change feed is, and what it costs.

watch() {
  ((EUID == 0)) || die "$verb mounts a file system: run it as root"
  [[ $older != HEAD ]] || older=$(git -C "$repository" log --diff-filter=A --format=%H -- meta/feed/log.go | tail -n 1)^
  "$repository/scripts/install-tools" fusermount3:fuse3 curl:curl
  build
  make_work
  export DFS_SNAPSHOT_EVERY=0
  running=(older dfs)
  mkdir -p "$work/older" "$work/dfs/mnt" "$work/dfs/second"
  older_up "$work/older"
  "$repository/scripts/cluster" up --dir "$work/dfs/c" >&2
  dfs_mount "$work/dfs" "$work/dfs/mnt"
  dfs_mount "$work/dfs" "$work/dfs/second"
  bench watch "$work/dfs" "$work/older" --files "$files" --rounds "$rounds" --metrics "$(metrics_command dfs)"
}
