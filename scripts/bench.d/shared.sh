# scripts/bench shared: several mounts of each system on the same files. Sourced, not run.
# shellcheck shell=bash

# umount_others removes the mounts of the current system but the first.
umount_others() {
  local at
  for at in "$work/${current:-none}"/mnt-*/; do umount_wait "${at%/}"; done
}

# measure_shared SYSTEM ROUND measures a system that is up, with more and more mounts.
measure_shared() {
  local at=("$work/$1/mnt") count
  for count in "${mounts[@]}"; do
    while ((${#at[@]} < count)); do
      at+=("$work/$1/mnt-${#at[@]}")
      mkdir "${at[-1]}"
      "${1}_mount" "$work/$1" "${at[-1]}"
    done
    printf -- '-- %s mounts\n' "$count" >&2
    # A peer that loses lines has no figure. Only a failure of dfs fails the run.
    bench run "${at[@]:0:count}" --json "$out/$1-$2-$count.json" --before "$(before_command "$1")" "${run_options[@]}" >/dev/null ||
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
    [[ $system != local && $system != loopback ]] || bad "$system has one mount only; shared measures dfs, gluster, moosefs, insecure, single, plain and older"
  done
  compare
}
