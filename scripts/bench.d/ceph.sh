# The peer CephFS: a monitor, a metadata server, three OSDs with BlueStore in files, three copies, and ceph-fuse. Sourced, not run.
# shellcheck shell=bash

# ceph_run DIR PROGRAM ARGUMENTS... runs one of Ceph's programs beside its servers.
ceph_run() { in_netns "$2" -c "$1/ceph.conf" "${@:3}" >>"$1/setup.log" 2>&1 || die "$2 failed: $(tail -n 3 "$1/setup.log")"; }

ceph_up() {
  local dir=$1 i id pool
  mkdir -p "$dir"/{run,mnt,mon.a,mds.a,osd.0,osd.1,osd.2}
  cat >"$dir/ceph.conf" <<CONF
[global]
fsid = $(cat /proc/sys/kernel/random/uuid)
mon host = [v2:$peer_ip:3300]
public network = ${peer_ip%.*}.0/24
auth cluster required = none
auth service required = none
auth client required = none
osd crush chooseleaf type = 0
osd pool default size = 3
bluestore block size = 16G
run dir = $dir/run
crash dir = $dir/run
admin socket = $dir/run/\$name.\$pid.asok
log file = $dir/\$name.log
mon cluster log file = $dir/cluster.log
mon data = $dir/\$name
mds data = $dir/\$name
osd data = $dir/\$name
CONF
  ceph_run "$dir" ceph-mon -i a --mkfs
  ceph_run "$dir" ceph-mon -i a
  for i in 0 1 2; do
    id=$(cat /proc/sys/kernel/random/uuid)
    ceph_run "$dir" ceph osd new "$id" "$i"
    ceph_run "$dir" ceph-osd -i "$i" --mkfs --osd-uuid "$id"
    ceph_run "$dir" ceph-osd -i "$i"
  done
  for pool in names bytes; do ceph_run "$dir" ceph osd pool create "$pool" 16; done
  ceph_run "$dir" ceph fs new bench names bytes
  ceph_run "$dir" ceph-mds -i a
  wait_for 180 "CephFS with three OSDs" ceph_ready "$dir"
  ceph_mount "$dir"
}

ceph_ready() { [[ $(in_netns ceph -c "$1/ceph.conf" mds stat) == *up:active* && $(in_netns ceph -c "$1/ceph.conf" osd stat) == *"3 up"* ]]; }

ceph_mount() {
  on_client ceph-fuse -c "$1/ceph.conf" "${2:-$1/mnt}" >>"$1/mount.log" 2>&1
  wait_for 30 "the CephFS mount" mountpoint -q "${2:-$1/mnt}"
}
ceph_remount() { umount_wait "$1/mnt" && ceph_mount "$1"; }
ceph_down() { umount_wait "$1/mnt"; }
ceph_version() { ceph-fuse --version | awk 'NR == 1 { print $3 }'; }
