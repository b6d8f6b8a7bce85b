# shellcheck shell=bash disable=SC2154,SC2034 # scripts/bench has the variables
# scripts/bench throttled: real daemons on loop devices that a cgroup slows down, so that disks are the limit.

cgroup='' loop_folders=()

make_cgroup() {
  local parent=/sys/fs/cgroup
  grep -qsw io "$parent/cgroup.subtree_control" || parent+=/blkio
  [[ -d $parent ]] || die "$verb needs the io controller of cgroups: echo +io >/sys/fs/cgroup/cgroup.subtree_control"
  mkdir "$parent/${work##*/}"
  cgroup=$parent/${work##*/}
}

# slow_disk FOLDER mounts a new disk, on which the cgroup gets $rate MiB/s. The unmount frees the loop device.
slow_disk() {
  local device bytes=$((rate << 20))
  mkdir -p "$1"
  truncate -s "$((2048 + 100 * rate))M" "$1.disk"
  mkfs.ext4 -q -E lazy_itable_init=0,lazy_journal_init=0 "$1.disk"
  mount -o loop "$1.disk" "$1"
  loop_folders+=("$1")
  device=$(mountpoint -d "$1")
  if [[ -e $cgroup/io.max ]]; then
    echo "$device rbps=$bytes wbps=$bytes" >"$cgroup/io.max"
  else
    echo "$device $bytes" | tee "$cgroup"/blkio.throttle.{read,write}_bps_device >/dev/null
  fi
}

# throttled_up DIR DISKS starts one master, three chunk servers that have so many disks together, and a mount.
throttled_up() {
  local c=$1/c name n
  make_cgroup
  for name in chunk-{1,2,3}; do slow_disk "$c/$name"; done
  "$repository/scripts/cluster" up --dir "$c" --installed --network --masters 1 >&2
  "$repository/scripts/cluster" stop --dir "$c" all
  for name in chunk-{1,2,3}; do
    for ((n = 2; n <= $2 / 3; n++)); do
      slow_disk "$c/$name-$n"
      chown --reference "$c/$name" "$c/$name-$n"
      printf '%s\n' --dir "$c/$name-$n" >>"$c/$name.cmd"
    done
  done
  "$repository/scripts/cluster" up --dir "$c" --masters 1 >&2
  for name in chunk-{1,2,3}; do "$repository/scripts/cluster" pid --dir "$c" "$name" >"$cgroup/cgroup.procs"; done
  network_mount "$1" "$1/mnt"
}

throttled_down() {
  dfs_down "$1"
  ((${#loop_folders[@]} == 0)) || umount "${loop_folders[@]}"
  [[ -z $cgroup ]] || rmdir "$cgroup"
  cgroup='' loop_folders=()
}

# streams write|read FILES MIB ALLOWED moves so many MiB with a new mount. It prints their rate, and its share of ALLOWED MiB/s.
streams() {
  local n began pids=() file=$work/throttled/mnt/$2 each=$(($3 / $2))
  network_remount "$work/throttled"
  find "${loop_folders[@]/%//chunks}" -type f -exec dd if={} iflag=nocache count=0 status=none \;
  began=$(date +%s.%N)
  for ((n = 0; n < $2; n++)); do
    case $1 in
      write) dd if=/dev/zero of="$file-$n" bs=1M count="$each" conv=fsync status=none & ;;
      read) dd if="$file-$n" of=/dev/null bs=1M status=none & ;;
    esac
    pids+=($!)
  done
  for n in "${pids[@]}"; do wait "$n"; done
  awk -v mib=$((each * $2)) -v allowed="$4" -v began="$began" -v now="$(date +%s.%N)" \
    'BEGIN { rate = mib / (now - began); printf " %.0f (%.0f %%) |", rate, 100 * rate / allowed }'
}

throttled() {
  ((EUID == 0)) || die "$verb makes loop devices and a cgroup: run it as root"
  "$repository/scripts/install-tools" fusermount3:fuse3 ip:iproute2 nsenter:util-linux mkfs.ext4:e2fsprogs
  make_work
  local disks n writes seconds=15
  printf '| disks of %s MiB/s | write 1 file | write 8 | read 1 | read 8 |\n|---|---:|---:|---:|---:|\n' "$rate" >"$work/table"
  for disks in 3 6 12; do
    current=throttled writes=$((disks * rate / 3))
    throttled_up "$work/throttled" "$disks"
    {
      printf '| %s |' "$disks"
      for n in 1 8; do streams write "$n" $((seconds * writes)) "$writes"; done
      for n in 1 8; do streams read "$n" $((seconds * writes)) $((disks * rate)); done
      echo
    } >>"$work/table"
    throttled_down "$work/throttled"
    current=
    rm -rf --one-file-system "$work/throttled"
  done
  cat "$work/table"
}
