# shellcheck shell=bash disable=SC2154,SC2034 # scripts/bench has the variables
# scripts/bench import: dfs import against programs that copy through a mount.

# daemon_seconds prints the processor time of the cluster's daemons and of its mount.
daemon_seconds() { # [CLUSTER KIND]
  local pid
  daemon_ids "${1:-$work/dfs/c}" "${2:-}" |
    while read -r pid; do cat "/proc/$pid/stat"; done | awk -v tick="$(getconf CLK_TCK)" '{ sum += $14 + $15 } END { print sum / tick }'
}

# daemon_ids CLUSTER KIND prints the process ids of the daemons whose names begin with KIND, and those of their children.
daemon_ids() {
  local pid
  cut -d ' ' -f 1 "$1/$2"*.pid | while read -r pid; do echo "$pid" && { pgrep -P "$pid" || true; }; done | sort -u
}

# time_copy NAME COMMAND... adds a line to $work/NAME: processor time of all, seconds until the copy is durable, MiB of the program.
time_copy() {
  local before
  before=$(daemon_seconds)
  # shellcheck disable=SC2016
  /usr/bin/time -o "$work/time" -f '%U %S %e %M' sh -ec '"$@"; sync "$0"' "$work/dfs/mnt" "${@:2}" >/dev/null
  sleep 2 # for what the daemons do afterwards
  awk -v before="$before" -v after="$(daemon_seconds)" '{ print $1 + $2 + after - before, $3, $4 / 1024 }' "$work/time" >>"$work/$1"
}

import() {
  ((EUID == 0)) || die "$verb mounts a file system: run it as root"
  "$repository/scripts/install-tools" fusermount3:fuse3 rsync:rsync rclone:rclone pgrep:procps /usr/bin/time:time
  build
  CGO_ENABLED=0 go -C "$repository/mirror" build -o "$repository/bin/" ./cmd/...
  make_work
  current=dfs
  choose_schedule dfs
  dfs_up "$work/dfs"
  local round name again column from=$work/source to=$work/dfs/mnt
  bench fill "$from" --files "$files" --mib $(((files + 999) / 1000))
  sleep 121 # the second import would compare younger files again, and a real source has few of those
  for ((round = 1; round <= rounds; round++)); do
    printf 'round %s\n' "$round" >&2
    for again in '' ', again'; do
      time_copy "dfs import$again" "$repository/bin/dfs" import "$from" "$to/import-$round" --manifest "$work/manifest"
      time_copy "rsync -aHAX$again" rsync -aHAX "$from/" "$to/rsync-$round"
    done
    ((round > 1)) || time_copy "rclone copy" rclone --config /dev/null copy "$from" "$to/rclone-$round"
  done
  printf '| %s files of 1 KiB | processor, s | time, s | memory, MiB |\n|---|---|---|---|\n' "$files"
  for name in 'dfs import' 'rsync -aHAX' 'rclone copy' {'dfs import','rsync -aHAX'}', again'; do
    printf '| %s |' "$name"
    for column in 1 2 3; do printf ' %.1f |' "$(cut -d ' ' -f "$column" "$work/$name" | median)"; done
    echo
  done
  paste "$work/dfs import" "$work/rsync -aHAX" | awk 'BEGIN { printf "\nprocessor time of dfs import over that of rsync, by round:" } { printf " %.2f", $1 / $4 } END { print "" }'
}
