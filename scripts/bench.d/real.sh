# shellcheck shell=bash disable=SC2154,SC2034 # scripts/bench has the variables
# scripts/bench real and million: everyday programs on trees of the size that users have.

# step_pause is longer than the kernel keeps any name or attribute of a mount.
step_pause=12

# step_costs DIR prints the processor time of a system's mounts, masters and chunk servers, and the kernel's requests so far.
# The loopback has only the first, which shows what FUSE and one local copy cost. Peers have none.
step_costs() {
  if [[ -s $1/c/masters ]]; then
    local kind
    for kind in mount master chunk; do daemon_seconds "$1/c" "$kind"; done | tr '\n' ' '
    metrics_of "$1/c" | awk '/^dfs_fuse_request_seconds_count/ { sum += $NF } END { printf "%.0f\n", sum }'
  elif [[ -s $1/loopback.pid ]]; then
    echo "$(daemon_seconds "$1" loopback) 0 0 0"
  else
    echo 0 0 0 0
  fi
}

# step SYSTEM RESULTS NAME WHEN COMMAND runs a command in the system's mount, and adds a line to the file RESULTS: the name, the
# seconds, and the step's part of step_costs. WHEN is now, cold (a new mount, and empty caches of the kernel), paused, or again.
# A snapshot comes first, except with again: that step follows the last one at once.
step() {
  local dir=$work/$1 before began ended
  [[ $4 == again ]] || bash -c "$(before_command "$1")" >/dev/null
  case $4 in
    cold) "${1}_remount" "$dir" >/dev/null && sync && echo 3 >/proc/sys/vm/drop_caches ;;
    paused) sleep "$step_pause" ;;
  esac
  before=$(step_costs "$dir") began=$EPOCHREALTIME
  (cd "$dir/mnt" && bash -o pipefail -ec "$5") 2>"$work/log" | cat >/dev/null || die "$(title "$1"), $3: $(tail -n 3 "$work/log")"
  ended=$EPOCHREALTIME
  sync "$dir/mnt" # the costs include the write-back
  echo "$began $before $ended $(step_costs "$dir")" | tr , . |
    awk -v name="$3" '{ printf "%s\t%.2f\t%.1f\t%.1f\t%.1f\t%.0f\n", name, $6 - $1, $7 - $2, $8 - $3, $9 - $4, $10 - $5 }' | tee -a "$2" >&2
}

# step_medians COLUMN FILE... prints each step's name and its median in a column of step's results.
step_medians() {
  local name
  cut -f 1 "$2" | while IFS= read -r name; do
    printf '%s\t%s\n' "$name" "$(awk -F '\t' -v name="$name" -v column="$1" '$1 == name { print $column }' "${@:2}" | median)"
  done
}

# step_table HEADINGS FILE... prints a table with one column for each file of step_medians.
step_table() {
  printf '| step | %s |\n|---%s|\n' "$1" "$(printf '|---:%.0s' "${@:2}")"
  awk -F '\t' 'NR == FNR { order[++n] = $1 } { row[$1] = row[$1] " " $2 " |" } END { for (i = 1; i <= n; i++) print "| " order[i] " |" row[order[i]] }' "${@:2}"
  echo
}

# cost_table NAMES FILE... prints what the steps cost in a cluster, for a tree of so many names.
cost_table() {
  local column
  for column in 2 3 4 5 6; do step_medians "$column" "${@:2}" >"$work/column-$column"; done
  awk -F '\t' -v names="$1" '{ printf "%s\t%.2f\n", $1, $2 / names }' "$work/column-6" >"$work/column-7"
  step_table 'seconds | CPU of the mount | of the masters | of the chunk servers | FUSE requests for a name' "$work"/column-[23457]
}

# linux_archive unpacks Debian's source of Linux into $work/linux.tar, so that xz is not measured. With --quick it has a tenth.
linux_archive() {
  local packed=(/usr/src/linux-source-*.tar.xz)
  "$repository/scripts/install-tools" xz:xz-utils make:make gcc:gcc flex:flex bison:bison bc:bc rsync:rsync pgrep:procps
  [[ -e ${packed[0]} ]] || apt-get install -y --no-install-recommends linux-source >&2 || die "real needs Debian's package linux-source"
  packed=(/usr/src/linux-source-*.tar.xz)
  mkdir "$work/source"
  tar -x -f "${packed[-1]}" -C "$work/source" --strip-components 1 ${size_options[0]:+--wildcards '*/drivers/net' '*/fs'}
  tar -c -f "$work/linux.tar" -C "$work" --transform 's,^source,linux,S' source
  rm -r "$work/source"
  linux_names=$(tar -t -f "$work/linux.tar" | wc -l)
}

# measure_real SYSTEM ROUND
measure_real() {
  local at=("$1" "$out/$1-$2.tsv")
  # Git neither compresses nor packs, because that is no work for the file system.
  local git='git -C linux -c core.compression=0 -c gc.auto=0 -c user.name=bench -c user.email=bench@example.org -c safe.directory=*'
  [[ -e $work/linux.tar ]] || linux_archive
  rm -f "${at[1]}"
  step "${at[@]}" 'tar x' now "tar -x -f $(printf %q "$work/linux.tar")"
  step "${at[@]}" 'du, cold' cold 'du -s linux'
  step "${at[@]}" 'du, again' again 'du -s linux'
  step "${at[@]}" 'du, after a pause' paused 'du -s linux'
  step "${at[@]}" 'grep -r, cold' cold 'grep -rl MODULE_LICENSE linux'
  step "${at[@]}" 'grep -r, after a pause' paused 'grep -rl MODULE_LICENSE linux'
  step "${at[@]}" 'git add, git commit' now "set -f; $git init -q; $git add -f .; $git commit -q -m all"
  step "${at[@]}" 'git status, after the commit' again "set -f; $git status"
  step "${at[@]}" 'git status, cold' cold "set -f; $git status"
  step "${at[@]}" 'git status, again' again "set -f; $git status"
  step "${at[@]}" 'git status, a third time' again "set -f; $git status"
  step "${at[@]}" 'git status, after a pause' paused "set -f; $git status"
  if ((${#size_options[@]} == 0)); then
    step "${at[@]}" 'make tinyconfig, make lib/' now 'make -s -C linux tinyconfig; make -s -C linux -j 2 lib/'
    step "${at[@]}" 'make lib/, after a pause' paused 'make -s -C linux -j 2 lib/'
  fi
  step "${at[@]}" 'cp -a drivers' now 'cp -a linux/drivers copy'
  step "${at[@]}" 'rsync -a, unchanged' paused 'rsync -a linux/drivers/ copy/'
  step "${at[@]}" 'rm -rf, cold' cold 'rm -rf linux copy'
}

table_real() {
  local system headings='' columns=()
  for system in "${systems[@]}"; do
    step_medians 2 "$out/$system"-*.tsv >"$work/seconds-$system"
    headings+="${headings:+ | }$(title "$system")" columns+=("$work/seconds-$system")
  done
  if [[ " ${systems[*]} " == *" loopback "* ]]; then
    step_medians 3 "$out"/loopback-*.tsv >"$work/cpu-loopback"
    headings+=" | CPU of the loopback" columns+=("$work/cpu-loopback")
  fi
  printf 'Seconds, for a tree of %s names.\n\n' "$linux_names"
  step_table "$headings" "${columns[@]}"
  if has_snapshots "${systems[0]}"; then cost_table "$linux_names" "$out/${systems[0]}"-*.tsv; fi
}

real() { compare; }

# resident KIND prints the most memory that a daemon of this kind has now, in MiB.
resident() {
  daemon_ids "$work/dfs/c" "$1" | while read -r pid; do cat "/proc/$pid/status"; done |
    awk '/^RssAnon:/ && $2 > most { most = $2 } END { printf "%.0f", most / 1024 }'
}

million() {
  ((EUID == 0)) || die "$verb mounts a file system: run it as root"
  "$repository/scripts/install-tools" fusermount3:fuse3 pgrep:procps curl:curl ip:iproute2
  build
  make_work
  current=dfs
  network_up "$work/dfs"
  dfs_remount() { network_remount "$@"; }
  local at=(dfs "$work/steps") dfs cached folders=$((files / 500))
  dfs=$(printf '%q --masters %q' "$repository/bin/dfs" "$(cat "$work/dfs/c/masters")")
  seq 0 $((files - 1)) | shuf -n $((files / 20)) | awk '{ print "tree/" int($1 / 500) "/" $1 }' >"$work/sample"
  step "${at[@]}" 'make the files' now "$(printf %q "$repository/bin/dfs-bench") fill tree --files $files --per-folder 500 --mib $((files * 600 / 2 ** 20 + 1))"
  step "${at[@]}" 'find, cold' cold 'find tree'
  step "${at[@]}" 'du, cold' cold 'du -s tree'
  step "${at[@]}" 'du, after a pause' paused 'du -s tree'
  cached="With all files cached, the mount has $(resident mount) MiB, and the leader $(resident master) MiB."
  step "${at[@]}" 'cat of a twentieth in a random order, cold' cold "xargs cat <$(printf %q "$work/sample")"
  step "${at[@]}" 'the same, after a pause' paused "xargs cat <$(printf %q "$work/sample")"
  step "${at[@]}" 'dfs clone' now "$dfs clone tree clone"
  step "${at[@]}" 'the first dfs quota set, on the clone' now "$dfs quota set clone 1T"
  step "${at[@]}" 'the same on files that the mount has cached' now "$dfs quota set tree 1T"
  step "${at[@]}" 'rm -r of a tenth' now "$dfs snapshot create before; seq -f tree/%.0f 0 10 $((folders - 1)) | xargs rm -r"
  step "${at[@]}" 'dfs snapshot restore' now "$dfs snapshot restore tree --at before --yes"
  (($(find "$work/dfs/mnt/tree" -type f | wc -l) == files)) || die "the restore has not brought all files back"
  printf '%s files of 600 bytes, in folders of 500. %s\n\n' "$files" "$cached"
  cost_table "$files" "$work/steps"
}
