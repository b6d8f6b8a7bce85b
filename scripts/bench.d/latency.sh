# scripts/bench latency: each daemon and mount on a host of its own, with links that delay each packet. Sourced, not run.
# shellcheck shell=bash

hosts=()

on_host() { nsenter --net="/run/netns/dfs-bench-$$-$1" -- "${@:2}"; }

# host_up N makes a host with the address 10.78.0.N. A round trip passes two links twice.
host_up() {
  local name=dfs-bench-$$-$1
  ip netns add "$name"
  hosts+=("$name")
  ip -n "$name" tuntap add wire mode tap
  ip -n "$name" addr add "10.78.0.$1/24" dev wire
  ip -n "$name" link set lo up
  ip -n "$name" link set wire up
  on_host "$1" dpipe vde_plug "$work/switch" = wirefilter -d "$delay" = vde_plug tap://wire >>"$work/links.log" 2>&1 </dev/null &
  disown
}

# start_on N COMMAND... starts a program on a host.
start_on() {
  DFS_CERTIFICATE_DIR=$work/certificates-$1 on_host "$@" >>"$work/host-$1.log" 2>&1 </dev/null &
  disown
}

# daemon_on N DIR PROGRAM ARGUMENTS... starts a daemon as the ordinary user of scripts/cluster --installed.
daemon_on() {
  local user=64242
  install -d -o "$user" -g "$user" -m 700 "$2"
  start_on "$1" setpriv --reuid "$user" --regid "$user" --clear-groups "$work/bin/$3" --dir "$2" "${@:4}"
}

delayed_up() {
  local n token masters=10.78.0.1,10.78.0.2,10.78.0.3
  vde_switch --daemon --pidfile "$work/switch.pid" --sock "$work/switch"
  wait_for 10 "the switch" test -S "$work/switch/ctl"
  for n in {1..8}; do host_up "$n"; done
  install -D -t "$work/bin" "$repository"/bin/dfs-{master,chunk}
  daemon_on 1 "$1/1" dfs-master --name master-1 --expected 3 --bootstrap
  for n in 2 3; do daemon_on "$n" "$1/$n" dfs-master --name "master-$n" --join 10.78.0.1; done
  for n in 4 5 6; do daemon_on "$n" "$1/$n" dfs-chunk --name "chunk-$n" --masters "$masters"; done
  wait_for 120 "a healthy cluster" on_host 1 "$repository/bin/dfs" --masters "$masters" status
  for n in 7 8; do
    mkdir "$1/mnt-$n"
    token=$(on_host 1 "$repository/bin/dfs" --masters "$masters" auth token --role mount --uses 1 -o name)
    start_on "$n" "$repository/bin/dfs-mount" -f "$token" "$1/mnt-$n"
    wait_for 60 "a mount" mountpoint -q "$1/mnt-$n"
  done
}

delayed_down() {
  for peer_netns in "${hosts[@]}"; do netns_down; done
  if [[ -s $work/switch.pid ]]; then kill "$(cat "$work/switch.pid")"; fi
}

latency() {
  ((EUID == 0)) || die "latency makes network namespaces: run it as root"
  [[ -c /dev/net/tun ]] || die "/dev/net/tun is missing: load the kernel module tun"
  "$repository/scripts/install-tools" fusermount3:fuse3 ip:iproute2 nsenter:util-linux jq:jq ping:iputils-ping \
    vde_switch:vde-switch wirefilter:vde-wirefilter vde_plug:vdeplug
  build
  (cd "$repository" && CGO_ENABLED=0 go build -o bin/ ./cmd/...)
  make_work
  current=delayed
  mkdir "$work/delayed"
  choose_schedule delayed
  delayed_up "$work/delayed"
  local trip snapshot
  snapshot=$(snapshot_command delayed nsenter --net="/run/netns/${hosts[0]}" -- "$repository/bin/dfs" --masters 10.78.0.1,10.78.0.2,10.78.0.3)
  trip=$(on_host 7 ping -c 51 -i 0.02 10.78.0.1 | sed -n 's/.*time=\([0-9.]*\).*/\1/p' | median)
  [[ ${run_options[*]} == *--only* ]] || run_options+=(--only "fdatasync-4k,small-fsync-1,one-folder-create,hand-over,other-tar,other-chmod,other-rm")
  bench run "$work"/delayed/mnt-{7,8} --json "$work/latency.json" --before "$snapshot" "${run_options[@]}" >/dev/null
  printf 'A round trip takes %s ms.\n\n| workload | round trips | for each |\n| --- | ---: | --- |\n' "$trip"
  jq -r --argjson trip "$trip" '.results[] | "| \(.name) | \(.seconds * 100000 / .work / $trip | round / 100) | \(.unit) |"' "$work/latency.json"
}
