# The peer SeaweedFS: a master, a filer, three volume servers and three copies. Sourced, not run.
# Debian has no package of it. It needs the program weed in PATH, for example from conda-forge.
# shellcheck shell=bash

# seaweedfs_start WHERE DIR ARGUMENTS... starts weed in the background. WHERE is in_netns or on_client.
seaweedfs_start() { "$1" env -C "$2" setsid -f weed -logtostderr "${@:3}" >>"$2/$3.log" 2>&1 </dev/null; }

seaweedfs_up() {
  local dir=$1 i
  mkdir -p "$dir"/{mnt,master,filer,volume-{1,2,3}}
  seaweedfs_start in_netns "$dir" master -ip "$peer_ip" -mdir "$dir/master" -defaultReplication 002 -volumeSizeLimitMB 1024 -telemetry=false
  for i in 1 2 3; do
    seaweedfs_start in_netns "$dir" volume -ip "$peer_ip" -port "808$i" -dir "$dir/volume-$i" -max 32 -mserver "$peer_ip:9333"
  done
  seaweedfs_start in_netns "$dir" filer -ip "$peer_ip" -master "$peer_ip:9333" -defaultStoreDir "$dir/filer" -localSocket "$dir/filer.sock"
  wait_for 120 "SeaweedFS keeping three copies" in_netns curl -fsS --noproxy '*' -F "file=@$dir/master.log" "http://$peer_ip:8888/probe"
  seaweedfs_mount "$dir"
}

seaweedfs_mount() {
  local at=${2:-$1/mnt} own
  own=$(mktemp -d "$1/cache-XXXXXX")
  seaweedfs_start on_client "$1" mount -filer "$peer_ip:8888" -dir "$at" -cacheDir "$own" -localSocket "$own/sock"
  wait_for 60 "the SeaweedFS mount" mountpoint -q "$at"
}

# A mount that ends unmounts its folder once more.
seaweedfs_ended() { ! pgrep -f -- "-dir $1 "; }

seaweedfs_remount() { seaweedfs_down "$1" && seaweedfs_mount "$1"; }
seaweedfs_down() { umount_wait "$1/mnt" && wait_for 60 "the end of the SeaweedFS mount" seaweedfs_ended "$1/mnt"; }
seaweedfs_version() { weed version 2>/dev/null | awk 'NR == 1 { print $3 }'; }
