# shellcheck shell=bash disable=SC2154,SC2034 # scripts/bench has the variables
# scripts/bench cliffs: what a file costs on both sides of the bounds of a mount's caches.

# cliff_counts prints the mount's calls to the leader and fetched bytes, and the processor time of all daemons.
cliff_counts() {
  metrics_of "$work/dfs/c" | awk -v cpu="$(daemon_seconds)" '
    /^dfs_client_leader_reads_total/ { calls = $NF } /^dfs_client_fetched_bytes_total/ { bytes = $NF }
    END { printf "%.0f %.0f %f\n", calls, bytes, cpu }'
}

cliff_remount() { # OPTIONS
  "$repository/scripts/cluster" umount --dir "$work/dfs/c" "$work/dfs/mnt" >/dev/null
  "$repository/scripts/cluster" mount --dir "$work/dfs/c" --network --options "$1" "$work/dfs/mnt" >/dev/null
}

# cliff_cell FOLDER FILES MIB COMMAND runs the command in the folder, and prints its costs as a cell.
cliff_cell() {
  local before
  before=$(cliff_counts)
  (cd "$work/dfs/mnt/$1" && bash -o pipefail -ec "$4") | cat >/dev/null # tar reads nothing for /dev/null
  echo "$before $(cliff_counts)" | awk -v files="$2" -v mib="$3" '
    { printf " %.0f µs, %.3f, %.2f |", ($6 - $3) * 1e6 / files, ($4 - $1) / files, ($5 - $2) / 2^20 / mib }'
}

# cliffs_of_names has files of 1 KiB in folders of 1,000, and a cache for 4,096 of them.
cliffs_of_names() {
  local n program sizes=(1 3 5 40)
  for n in "${sizes[@]}"; do bench fill "$work/dfs/mnt/$n" --files $((n * 1024)) --mib "$n"; done
  printf '| files : metadata cache | 0.25 | 0.75 | 1.25 | 10 |\n|---|---|---|---|---|\n'
  for program in 'ls -lR' 'ls -l */*' 'du' 'tar c .' 'cat */*'; do
    printf '| %s |' "$program"
    for n in "${sizes[@]}"; do
      cliff_remount metadata-cache=4M
      cliff_cell "$n" $((n * 1024)) "$n" "$program"
    done
    echo
  done
}

# cliffs_of_bytes has files of 8 MiB, and a cache for 8 of them in memory, and on a disk.
cliffs_of_bytes() {
  local n row readers options sizes=(4 7 10 80)
  for n in "${sizes[@]}"; do bench fill "$work/dfs/mnt/large-$n" --files "$n" --mib $((n * 8)); done
  printf '\n| bytes : cache | 0.5 | 0.88 | 1.25 | 10 |\n|---|---|---|---|---|\n'
  for row in '1 reader' '64 readers' '1 reader, empty disk cache' '1 reader, that disk cache after a remount'; do
    printf '| %s |' "$row"
    for n in "${sizes[@]}"; do
      options=cache=64M readers=${row%% *}
      [[ $row != *disk* ]] || options+=",disk-cache=$work/cache-$n,disk-cache-size=64M"
      cliff_remount "$options"
      cliff_cell "large-$n" "$n" $((n * 8)) "find . -type f | xargs -n 1 -P $readers cksum"
    done
    echo
  done
}

cliffs() {
  ((EUID == 0)) || die "$verb mounts a file system: run it as root"
  "$repository/scripts/install-tools" fusermount3:fuse3 pgrep:procps curl:curl ip:iproute2
  build
  make_work
  current=dfs
  network_up "$work/dfs"
  printf 'Each cell has the processor time of all daemons and the calls to the leader for a file, and the share of the bytes that was fetched.\n\n'
  cliffs_of_names
  cliffs_of_bytes
}
