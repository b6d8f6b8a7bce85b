# scripts/bench shared: several mounts of each system on the same files. Sourced, not run.
# shellcheck shell=bash

# umount_others removes the mounts of each system but its first.
umount_others() {
  local at
  for at in "${work:?}"/*/mnt-*/; do umount_wait "${at%/}"; done
}

# mount_more SYSTEM COUNT sets $at to so many mounts of a system, and makes those that are missing.
mount_more() {
  at=("$work/$1/mnt")
  while ((${#at[@]} < $2)); do
    at+=("$work/$1/mnt-${#at[@]}")
    [[ ! -e ${at[-1]} ]] || continue
    mkdir "${at[-1]}"
    "${1}_mount" "$work/$1" "${at[-1]}"
  done
}

# probe SYSTEM notes whether fsync is durable, and whether a second mount sees changes at once.
probe() {
  local at=("$work/$1/mnt")
  if [[ $1 != local && $1 != loopback && $1${#folders[@]} != folder1 ]]; then mount_more "$1" 2; fi
  printf '%s: fsync reaches the disk: %s\n' "$(describe "$1")" "$(bench probe "${at[@]}")" | tee -a "$out/fsync.txt" >&2
  if ((${#at[@]} > 1)); then umount_wait "${at[1]}" && rm -d "${at[1]}"; fi
  [[ $1 != seaweedfs ]] || wait_for 60 "the end of the SeaweedFS mount" seaweedfs_ended "${at[1]}"
}

# measure_shared SYSTEM ROUND measures a system that is up, with more and more mounts.
measure_shared() {
  local at count
  for count in "${mounts[@]}"; do
    mount_more "$1" "$count"
    printf -- '-- %s mounts\n' "$count" >&2
    # A peer that loses lines has no figure. Only a failure of dfs fails the run.
    bench run "${at[@]}" --json "$out/$1-$2-$count.json" --before "$(before_command "$1")" --metrics "$(metrics_command "$1")" \
      "${run_options[@]}" >/dev/null ||
      [[ $1 != dfs && $1 != plain ]] || failed=1
  done
  umount_others
}

table_shared() {
  local count
  for count in "${mounts[@]}"; do
    printf '%s mounts:\n\n' "$count"
    table_compare "-$count"
  done
}

shared() {
  local system
  for system in "${systems[@]}"; do
    [[ $system != local && $system != loopback ]] || bad "$system has one mount only: leave it out of --systems"
  done
  compare
}
