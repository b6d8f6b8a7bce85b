# shellcheck shell=bash disable=SC2154 # scripts/bench sets the variables
# scripts/bench mirror: the rounds of a backup and a mirror, against rsync, which walks a mount.

target_down() { dfs_down "$1"; }

# ten_changes FOLDER N changes the files of bench fill from number N on, in ten ways.
ten_changes() (
  cd "$1/0" || exit
  echo more >>"$2"
  echo other >$(($2 + 1))
  echo new >"new-$2"
  rm $(($2 + 2))
  mv $(($2 + 3)) ../1/
  mv "../$(($2 / 10 + 1))" "../moved-$2"
  chmod 600 $(($2 + 4))
  ln $(($2 + 5)) "link-$2"
  dd if=/dev/urandom of=../large bs=4096 count=1 seek="$2" conv=notrunc status=none
  touch -r $(($2 + 6)) "$work/stamp"
  printf x 1<>$(($2 + 6))
  touch -r "$work/stamp" $(($2 + 6))
)

# time_step NAME COMMAND... adds the seconds of a command to $work/NAME.
time_step() {
  local began=$EPOCHREALTIME
  "${@:2}" >/dev/null
  awk -v a="$began" -v b="$EPOCHREALTIME" 'BEGIN { print b - a }' >>"$work/$1"
}

mirror() {
  ((EUID == 0)) || die "$verb mounts a file system: run it as root"
  ((files >= (rounds + 2) * 1000)) || bad "$rounds rounds need --files $(((rounds + 2) * 1000)) or more"
  "$repository/scripts/install-tools" fusermount3:fuse3 rsync:rsync
  build
  make_work
  local name round dfs=$repository/bin/dfs from=$work/dfs/mnt/site to=$work/target/mnt/site
  for name in dfs target; do
    running+=("$name")
    mkdir -p "$work/$name/mnt"
    "$repository/scripts/cluster" up --dir "$work/$name/c" --masters 1 --chunk-servers 1 >&2
    "$repository/scripts/cluster" mount --dir "$work/$name/c" "$work/$name/mnt" >&2
    "$repository/scripts/cluster" mirror --dir "$work/$name/c" >&2
  done
  mkdir "$from"
  "$dfs" --masters "$(cat "$work/dfs/c/masters")" auth token --role mirror --path /site -o name >"$work/token"
  bench fill "$from" --files "$files" --mib $(((files + 999) / 1000))
  head -c 32M /dev/urandom >"$from/large"
  time_step "first backup" "$dfs" backup add "$from" "$work/vault" --password-file "$work/token" --every 1d
  time_step "first mirror" "$dfs" mirror add "$(cat "$work/dfs/c/masters")" "$to" --token-file "$work/token" --every 1d
  time_step "first rsync" rsync -aHAX "$from/" "$work/plain"
  for ((round = 1; round <= rounds; round++)); do
    "$dfs" snapshot create "before-$round" --path "$from" >&2
    ten_changes "$from" $((round * 10))
    time_step "dfs diff" "$dfs" diff "$from" --since "before-$round"
    time_step "dfs backup now" "$dfs" backup now "$from"
    time_step "dfs mirror now" "$dfs" mirror now "$to"
    time_step "rsync -aHAX" rsync -aHAX --delete "$from/" "$work/plain"
  done
  time_step "dfs mirror promote" "$dfs" mirror promote "$to"
  printf '| %s files of 1 KiB, and ten changes | time, s |\n|---|---|\n' "$files"
  for name in first\ {backup,mirror,rsync} 'dfs diff' dfs\ {backup,mirror}\ now 'rsync -aHAX' 'dfs mirror promote'; do
    printf '| %s | %.2f |\n' "$name" "$(median <"$work/$name")"
  done
}
