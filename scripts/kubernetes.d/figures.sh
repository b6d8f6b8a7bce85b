# shellcheck shell=bash disable=SC2154,SC2016 # work and repository are those of scripts/kubernetes-test; lines of shell are for pods
# The figures of scripts/bench kubernetes. The part NAME is the function figure_NAME. All pods are on node-1.

run_figures() { # PARTS ROUNDS FILES GIB WEED [--quick]
  local part
  rounds=$2 files=$3 gib=$4 weed=$5 size=("${@:6}")
  PATH=$PATH:$work/figures/goroot/bin
  report_failures
  # A snapshot of the whole cluster would keep the bytes of removed volumes.
  install_own --set 'logLevel=debug,cluster.masterArgs={--log-level=info,--snapshot-every=0},cluster.chunkArgs={--log-level=info}'
  all_ready
  for part in ${1//,/ }; do
    say "$part" >&2
    "figure_$part"
  done
}

median() { sort -g | awk '{ v[NR] = $1 } END { print (v[int((NR + 1) / 2)] + v[int(NR / 2) + 1]) / 2 }'; }
ratio() { awk -v a="$1" -v b="$2" 'BEGIN { printf "%.3g", a / b }'; }

# timed COMMAND... prints how many seconds a command takes.
timed() {
  local began=$EPOCHREALTIME
  "$@" >&2
  awk -v began="$began" -v now="$EPOCHREALTIME" 'BEGIN { printf "%.2f\n", now - began }'
}

# last_calls METHOD N prints how many milliseconds the controllers have needed for their last N successful calls.
last_calls() {
  local pod
  for pod in $(ours get pods --output name | grep /dfs-controller-); do ours logs "$pod" --container controller; done |
    grep "$1.*code=OK" | sort | tail -n "$2" | grep -o 'took=[0-9.]*[^ ]*' |
    awk '{ sub(/took=/, ""); print $0 * (/ms$/ ? 1 : /µs$/ ? 0.001 : 1000) }'
}

# bench_pod NAME CLAIM,... prints a pod with the machine's programs. It may empty the kernel's caches, and has the weight of a program on the node.
bench_pod() {
  pod "$1" node-1 "$2" "$(with_folders /usr "$work/figures" "$(readlink "$work/figures/goroot")") |"'.containers[0] += {securityContext: {privileged: true}, resources: {requests: {cpu: 1}}, env: [{name: "PATH", value: "/usr/bin:/bin:'"$work"'/figures:'"$work"'/figures/goroot/bin"}]}'
}

# The mount "volume" has the rights and the quota of a pod. The mount "root" has all, and reads the files of its node's chunk server.
figure_speed() {
  local round part n side sides=(pod volume root) results=() parts
  { claim fast ReadWriteOnce 1Ti && claim plain ReadWriteOnce 1Ti && bench_pod fast fast; } | apply
  running fast && bound plain
  host_mount /run/volume --path "$(folder_of plain)"
  host_mount /run/root
  mapfile -t parts < <("$work/figures/dfs-bench" list --one-mount | cut -d ' ' -f 1)
  for ((round = 1; round <= rounds; round++)); do
    for part in "${parts[@]}"; do
      [[ $part != past ]] || ((${#size[@]} == 0)) || continue # its files rest for too long for a quick look
      for n in 0 1 2; do
        side=${sides[(n + round) % 3]} # each round begins with another one
        set -- --json "$work/figures/$side-$round-$part.json" --only "$part" "${size[@]}"
        if [[ $side == pod ]]; then kubectl exec fast -- dfs-bench run /fast "$@"; else on node-1 "$work/figures/dfs-bench" run "/run/$side" "$@"; fi >"$work/log/bench.log" 2>&1 ||
          die "$part: $(tail -n 3 "$work/log/bench.log")"
      done
      for side in "${sides[@]}"; do results+=("$side=$work/figures/$side-$round-$part.json"); done
    done
  done
  "$work/figures/dfs-bench" table --pairs "${results[@]}"
  on node-1 umount /run/volume /run/root
  clear_away
}

host_mount() { # FOLDER FLAGS-OF-THE-TOKEN...
  on node-1 mkdir -p "$1"
  on node-1 dfs-mount "$(admin auth token --role mount --uses 1 "${@:2}" 2>/dev/null)" "$1" >>"$work/log/mount.log" 2>&1
}

# kib FIELD PID... sums up Rss or Pss. Pss divides the pages that processes share among them.
kib() { for pid in "${@:2}"; do cat "/proc/$pid/smaps_rollup"; done | awk -v field="$1:" '$1 == field { sum += $2 } END { print sum }'; }

figure_memory() {
  local n ours theirs mounts=() peer_ip=$control dir=$work/weed
  { for n in {1..100}; do claim "idle-$n" ReadWriteOnce 1Gi; done && pod idle node-1 "$(seq -s , -f idle-%g 100)"; } | apply
  running idle
  within idle 'for v in /idle-*; do echo >$v/f; done; sync /idle-*/f'
  # shellcheck disable=SC2317 # seaweedfs.sh calls them
  { in_netns() { "$@"; } && on_client() { "$@"; } && wait_for() { await "$1" "${@:3}"; }; }
  # shellcheck source=bench.d/seaweedfs.sh
  . "$repository/scripts/bench.d/seaweedfs.sh"
  PATH=$PATH:${weed%/*}
  seaweedfs_up "$dir"
  for n in {2..10}; do mkdir "$dir/mnt-$n" && seaweedfs_mount "$dir" "$dir/mnt-$n"; done
  for n in "$dir"/mnt*; do echo >"$n/${n##*/}"; done
  sleep 60
  mapfile -t mounts < <(pgrep --full '^weed -logtostderr mount')
  ours=$(kib Rss "$(process_of node-1 'dfs-csi node')" "$(process_of node-1 'dfs-csi keeper')" "$(process_of node-1 'dfs-csi respawn')") theirs=$(($(kib Pss "${mounts[@]}") * 10))
  echo "100 idle volumes: $((ours / 1024)) MiB in plugin and keeper (Rss); 100 of weed mount $(seaweedfs_version): $((theirs / 1024)) MiB (10 times the Pss of 10); ratio $(ratio "$ours" "$theirs")"
  echo "pause at an upgrade with 100 volumes: $(longest_pause idle /idle-100 upgrade_plugin) ms"
  umount "$dir"/mnt*
  pgrep --exact weed | xargs -r kill -KILL 2>/dev/null || true # the mounts end by themselves
  clear_away
}

stored() { admin status --output json | jq .capacity.stored_bytes; }
make_claims() { apply && bound "$@"; }
no_removal() { admin jobs list --output json | jq -e 'all(.jobs[]?; .state == "done" or .kind != "remove")'; }
remove_claim() {
  local volume
  volume=$(field pvc "$1" .spec.volumeName)
  gone pvc "$1" && kubectl wait --for delete --timeout 600s "pv/$volume" && await 3600 no_removal
}

figure_clone() {
  local name before clone copy call job plain
  { claim source ReadWriteOnce 1Ti && claim copy ReadWriteOnce 1Ti && bench_pod copier source,copy; } | apply
  running copier
  kubectl exec copier -- sh -ec "dfs-bench fill /source --files $files --mib $((gib * 1024)); sync -f /source"
  sleep 10 # the leader counts in the background
  # Only the first clone may have to rewrite records.
  for name in clone second-clone; do
    before=$(stored)
    clone=$(claim "$name" ReadWriteOnce 1Ti '.dataSource = {kind: "PersistentVolumeClaim", name: "source"}' | timed make_claims "$name")
    sleep 10
    echo "$name of $files files, $gib GiB: bound after $clone s, $(($(stored) - before)) more bytes stored"
  done
  copy=$(timed kubectl exec copier -- sh -ec 'cp -a /source/. /copy; sync -f /copy')
  echo "cp -a: $copy s"
  job=$(timed remove_claim clone) call=$(last_calls DeleteVolume 1)
  plain=$(timed kubectl exec copier -- sh -ec 'rm -r /copy/*; sync -f /copy')
  echo "removal of a clone: the call $call ms, until the job is done $job s; rm -r: $plain s; $(ratio "$plain" "$job") times as fast"
  clear_away
  await 600 no_volumes && await 3600 no_removal
}

start_pod() { apply && running "$1"; }

# small_things NAME prints medians: milliseconds to make and to delete a volume, and seconds until a pod with fsGroup runs on "many".
small_things() {
  local n made
  for n in {1..15}; do claim "$1-$n" ReadWriteOnce 1Gi | make_claims "$1-$n"; done
  made=$(last_calls CreateVolume 15 | median)
  for n in {1..15}; do remove_claim "$1-$n" >/dev/null; done
  echo "$made $(last_calls DeleteVolume 15 | median) $(for n in {1..5}; do
    pod group node-1 many ".securityContext.fsGroup = $RANDOM" | timed start_pod group
    gone pod group && await 120 fails '^0$' on node-1 grep -c globalmount /proc/mounts
  done | median)"
}

figure_crowd() {
  local empty full folder n what=('a new volume (ms)' 'its deletion (ms)' 'the start of a pod with fsGroup (s)')
  claim many ReadWriteOnce 1Ti | make_claims many
  read -ra empty <<<"$(small_things empty)"
  bench_pod filler many | start_pod filler
  kubectl exec filler -- sh -ec "dfs-bench fill /many/0 --files $((files / 10)) --mib $((files / 100000 + 1)); sync -f /many"
  gone pod filler
  folder=$(folder_of many)
  for n in {1..99}; do admin clone --root "$folder/0" "$folder/$n" >/dev/null; done # far quicker than a pod
  sleep 30                                                                          # the masters' stores compact
  read -ra full <<<"$(small_things full)"
  for n in 0 1 2; do echo "${what[n]}: ${empty[n]} without files, ${full[n]} with $((files * 10)); ratio $(ratio "${full[n]}" "${empty[n]}")"; done
  clear_away
}

figure_pause() {
  { claim asked ReadWriteOnce 1Gi && pod asking node-1 asked '.containers[0].command = ["sh", "-c", "while date >>/asked/log; do usleep 10000; done"]'; } | apply
  running asking
  echo "pause at an upgrade of the plugin, in ms: $(for ((round = 0; round < rounds; round++)); do longest_pause asking /asked upgrade_plugin; done | sort -n | xargs)"
  clear_away
}
