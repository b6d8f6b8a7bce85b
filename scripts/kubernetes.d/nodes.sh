# shellcheck shell=bash disable=SC2154,SC2016 # work, tools and nodes are those of scripts/kubernetes-test; lines of shell are for other shells
# A Kubernetes of several nodes on one machine. The control plane has namespaces of its own, and no way to another
# machine. Each node has its own again, within these. So the end of one process ends everything, and all mounts.

control=192.0.2.1 services=198.51.100 pods=203.0.113
export CONTAINERD_SUPPRESS_DEPRECATION_WARNINGS=1
address_of() { echo "192.0.2.1${1#node-}"; }
node_names() { seq -f 'node-%g' "$(cat "$work/nodes")"; }

# inside COMMAND... runs a command beside the control plane, as the admin of Kubernetes.
inside() {
  nsenter --target "$(cat "$work/pid")" --net --mount --pid --uts --ipc env -i --chdir="$PWD" HOME="$work/home" TERM="${TERM:-dumb}" \
    PATH="$work/root/bin:$tools/bin:$tools/conda/bin:/usr/sbin:/usr/bin:/sbin:/bin" KUBECONFIG="$work/admin.conf" DFS_KUBERNETES_TOOLS="$tools" "$@"
}

# on NODE COMMAND... runs a command on a node. The caller is inside.
on() { nsenter --target "$(pgrep --parent "$(cat "$work/$1/pid")")" --all --wd="$PWD" "${@:2}"; }

# await SECONDS COMMAND... waits until the command succeeds.
await() {
  local end=$((SECONDS + $1)) said
  until said=$("${@:2}" 2>&1); do
    ((SECONDS < end)) || die "not within $1 s: ${*:2}"$'\n'"$(tail -n 20 <<<"$said")"
    sleep 0.5
  done
}

daemon() { "$@" >>"$work/log/$HOSTNAME-$1.log" 2>&1 & }

# --- Control groups -----------------------------------------------------------------

# hierarchies lists the mounts of control groups, but for that of memory in version 1: the machine's own limit must hold.
hierarchies() { awk '$3 == "cgroup2" || $3 == "cgroup" && $4 !~ /memory/ { print $2, $3, $4 }' /proc/mounts; }

# enter_group FOLDER moves this process into a new control group.
enter_group() {
  local file
  mkdir -p "$1"
  for file in cpuset.cpus cpuset.mems; do
    [[ ! -e $1/tasks || ! -e $1/$file ]] || cat "$1/../$file" >"$1/$file"
  done
  [[ ! -e $1/cpu.shares ]] || echo 3072 >"$1/cpu.shares" # on a busy machine, all its programs together would count as one
  echo 0 >"$1/cgroup.procs"
}

# enter_groups NAME moves this process one level down in each hierarchy, and prints the new groups.
enter_groups() {
  local mount type options own
  while read -r mount type options; do
    own=$(awk -F : -v options=",$options," -v type="$type" 'type == "cgroup2" ? $2 == "" : $2 != "" && index(options, "," $2 ",") { print $3 }' /proc/self/cgroup)
    enter_group "$mount${own%/}/$1"
    echo "$mount${own%/}/$1"
  done < <(hierarchies)
}

# --- A node -------------------------------------------------------------------------

# own_folders gives this mount namespace its own copy of each folder that Kubernetes writes to.
own_folders() {
  local home=$work/$HOSTNAME folder
  mkdir -p "$home"/{etc,overlay,var/lib,var/log,srv}
  mount -t overlay overlay -o "lowerdir=/etc,upperdir=$home/etc,workdir=$home/overlay" /etc
  mount -t tmpfs tmpfs /run
  for folder in var/lib var/log srv; do mount --bind "$home/$folder" "/$folder"; done
  rm -f /etc/resolv.conf && echo "nameserver $control" >/etc/resolv.conf
}

# own_settings shows the kubelet the values that it wants. Else it would change them for the whole machine.
own_settings() {
  local pair
  for pair in vm/overcommit_memory=1 vm/panic_on_oom=0 kernel/panic=10 kernel/panic_on_oops=1 kernel/keys/root_maxkeys=1000000 kernel/keys/root_maxbytes=25000000; do
    echo "${pair#*=}" >"/run/${pair//\//-}"
    mount --bind "/run/${pair//\//-}" "/proc/sys/${pair%=*}"
  done
  mkdir /run/proc && mount -t proc proc /run/proc # a pod in a user namespace gets /proc only if the node has a whole one
}

# own_groups mounts the control groups again, with the node's group as their root.
own_groups() {
  local mount type options all
  all=$(hierarchies)
  umount --recursive /sys
  mount -t sysfs sysfs /sys
  mount -t tmpfs tmpfs /sys/fs/cgroup
  while read -r mount type options; do
    mkdir -p "$mount" && mount -t "$type" -o "$options" "$type" "$mount"
  done <<<"$all"
  mkdir -p /sys/fs/cgroup/memory
}

# with_memory_group COMMAND... shows a program the hierarchy that containerd must not use. The kubelet wants to read it.
with_memory_group() { unshare --mount --propagation unchanged sh -c 'mount --make-rprivate /sys && mount -t cgroup -o memory cgroup /sys/fs/cgroup/memory && mount -o remount,bind,ro /sys/fs/cgroup/memory; exec "$@"' sh "$@"; }

run_node() { # NUMBER
  local name=node-$1 address
  address=$(address_of "$1")
  hostname "$name" && HOSTNAME=$name
  own_folders && own_groups && own_settings
  mount --make-rshared /
  await 60 ip address add "$address/24" dev eth0
  ip link set lo up && ip link set eth0 up && ip route add default via $control
  echo 1 >/proc/sys/net/ipv4/ip_forward
  mkdir -p /etc/cni/net.d && mount -t tmpfs tmpfs /etc/cni/net.d # the machine may have networks of its own there
  jq -n --arg subnet "$pods.$(($1 * 32))/27" '{cniVersion: "1.0.0", name: "pods",
    plugins: [{type: "ptp", ipam: {type: "host-local", subnet: $subnet, routes: [{dst: "0.0.0.0/0"}]}}]}' >/etc/cni/net.d/pods.conflist
  cat >/etc/containerd.toml <<TOML
version = 3
disabled_plugins = ["io.containerd.internal.v1.opt", "io.containerd.nri.v1.nri"]
[plugins."io.containerd.cri.v1.images".pinned_images]
sandbox = "docker.io/library/shell:test"
[plugins."io.containerd.cri.v1.runtime"]
restrict_oom_score_adj = true
disable_apparmor = true
cni.bin_dirs = ["$tools/debian/usr/lib/cni"]
TOML
  cat >/etc/kubelet.yaml <<YAML
apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
authentication: {anonymous: {enabled: true}, webhook: {enabled: false}}
authorization: {mode: AlwaysAllow}
cgroupDriver: cgroupfs
cgroupsPerQOS: false
clusterDNS: [$control]
clusterDomain: cluster.local
crashLoopBackOff: {maxContainerRestartPeriod: 2s}
enforceNodeAllocatable: []
evictionHard: {nodefs.available: 1%}
failCgroupV1: false
failSwapOn: false
featureGates: {KubeletCrashLoopBackOffMax: true}
imageGCHighThresholdPercent: 100
makeIPTablesUtilChains: false
oomScoreAdj: 0
protectKernelDefaults: true
syncFrequency: 5s
volumePluginDir: /var/lib/volume-plugins
volumeStatsAggPeriod: 5s
YAML
  daemon containerd --config /etc/containerd.toml
  await 60 ctr version
  ctr --namespace k8s.io images import --local "$tools/images/shell.tar"
  ctr --namespace k8s.io images import --local "$tools/images/sidecars.tar"
  import_image
  with_memory_group kubelet --config /etc/kubelet.yaml --kubeconfig "$work/$name.conf" --node-ip "$address" \
    --node-labels "topology.kubernetes.io/zone=zone-$1$(cat "$work/$name/labels" 2>/dev/null)" >>"$work/log/$name-kubelet.log" 2>&1 &
  touch "$work/$name/runs"
  wait
}

# --- The control plane --------------------------------------------------------------

# account NAME USER GROUP writes the file NAME.conf, by which a program reaches the API server.
account() {
  local token
  token=$(openssl rand -hex 16)
  echo "$token,$2,$2,$3" >>"$work/tokens"
  jq -n --arg token "$token" --arg server "https://$control" --arg authority "$work/api.crt" '{apiVersion: "v1", kind: "Config", "current-context": "test",
    clusters: [{name: "test", cluster: {server: $server, "certificate-authority": $authority}}], users: [{name: "test", user: {token: $token}}],
    contexts: [{name: "test", context: {cluster: "test", user: "test"}}]}' >"$work/$1.conf"
  chmod 600 "$work/$1.conf"
}

start_node() { # NUMBER
  local name=node-$1 pid
  mkdir -p "$work/$name"
  (enter_groups "$name" >"$work/$name/groups" && exec unshare --net --mount --pid --uts --ipc --cgroup --fork --mount-proc "$self" run-node "$work" "$1") >>"$work/log/$name.log" 2>&1 </dev/null &
  pid=$! && echo $pid >"$work/$name/pid"
  until [[ $(readlink "/proc/$pid/ns/net") != "$(readlink /proc/self/ns/net)" ]]; do sleep 0.1; done
  ip link add "$name" up master nodes type veth peer name eth0 netns $pid
  ip route add "$pods.$(($1 * 32))/27" via "$(address_of "$1")"
}

# strict_admission refuses privileged pods as Talos does, and critical pods without a quota as GKE does.
strict_admission() {
  cat <<YAML
apiVersion: apiserver.config.k8s.io/v1
kind: AdmissionConfiguration
plugins:
  - name: PodSecurity
    configuration:
      apiVersion: pod-security.admission.config.k8s.io/v1
      kind: PodSecurityConfiguration
      defaults: {enforce: baseline}
      exemptions: {namespaces: [default, other, twin]}
  - name: ResourceQuota
    configuration:
      apiVersion: apiserver.config.k8s.io/v1
      kind: ResourceQuotaConfiguration
      limitedResources:
        - {resource: pods, matchScopes: [{scopeName: PriorityClass, operator: In, values: [system-node-critical, system-cluster-critical]}]}
YAML
}

run_control_plane() {
  local name
  hostname control && HOSTNAME=control
  mount -t tmpfs tmpfs /run
  ip link set lo up
  ip link add nodes up type bridge
  ip address add $control/24 dev nodes && ip address add $services.1/32 dev lo
  echo 1 >/proc/sys/net/ipv4/ip_forward
  openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 365 -subj /CN=kubernetes \
    -addext "subjectAltName=IP:$control,IP:$services.1" -keyout "$work/api.key" -out "$work/api.crt"
  openssl ecparam -name prime256v1 -genkey -noout -out "$work/accounts.key"
  account admin admin system:masters
  for name in node-{1..7}; do account "$name" "system:node:$name" system:nodes; done
  strict_admission >/run/admission.yaml
  daemon etcd --data-dir /run/etcd
  daemon kube-apiserver --etcd-servers http://127.0.0.1:2379 --advertise-address $control --secure-port 443 --service-cluster-ip-range $services.0/24 \
    --tls-cert-file "$work/api.crt" --tls-private-key-file "$work/api.key" --token-auth-file "$work/tokens" --authorization-mode Node,RBAC \
    --service-account-key-file "$work/accounts.key" --service-account-signing-key-file "$work/accounts.key" --service-account-issuer https://kubernetes.default.svc \
    --admission-control-config-file /run/admission.yaml \
    --allow-privileged --enable-admission-plugins NodeRestriction --kubelet-preferred-address-types InternalIP --enable-priority-and-fairness=false
  for name in $(node_names); do start_node "${name#node-}"; done
  await 300 kubectl get --raw /readyz
  daemon kube-controller-manager --kubeconfig "$KUBECONFIG" --leader-elect=false --secure-port 0 --root-ca-file "$work/api.crt" \
    --flex-volume-plugin-dir /run/volume-plugins --kube-api-qps 200 --kube-api-burst 200 --pvclaimbinder-sync-period 5s
  daemon kube-scheduler --kubeconfig "$KUBECONFIG" --leader-elect=false --secure-port 0
  daemon names $control:53 "$KUBECONFIG"
  kubectl create --kustomize "$tools/crds"
  kubectl wait --for condition=Established --timeout 120s crd --all
  daemon snapshot-controller --kubeconfig "$KUBECONFIG"
  mkfifo "$work/boot"
  touch "$work/runs"
  while read -r name; do start_node "${name#node-}"; done <>"$work/boot" # from here, so that they are in the test's control groups
}

# --- Nodes that come and go. The caller is inside ---------------------------------

# power_on NODE [LABEL] boots a node with the disks that it had, or a new one. A new Node object gets the label, as in a node pool.
power_on() {
  mkdir -p "$work/$1" && echo "${2:+,$2}" >"$work/$1/labels"
  echo "$1" >"$work/boot"
  await 300 test -e "$work/$1/runs"
  await 300 kubectl get --raw "/api/v1/nodes/$1/proxy/healthz"
  await 300 kubectl wait --for condition=Ready "node/$1"
}

power_off() { # NODE
  ip link delete "$1"
  ip route delete "$pods.$((${1#node-} * 32))/27"
  end_groups "$work/$1/groups"
  rm "$work/$1/runs"
}

erase() { rm -rf --one-file-system "${work:?}/$1"; } # NODE that is off

# --- Start and end ------------------------------------------------------------------

# alive succeeds while the first process of the control plane runs. Its number alone may be another program's by now.
alive() { [[ -s $work/pid ]] && grep -qzxF "$work" "/proc/$(cat "$work/pid")/cmdline" 2>/dev/null; }

start_kubernetes() { # NODES
  local name
  mkdir -p "$work"/{log,home} && echo "$1" >"$work/nodes"
  (
    enter_groups "dfs-kubernetes-$BASHPID" >"$work/groups"
    echo $BASHPID >"$work/starter"
    exec setsid env -i HOME="$work/home" PATH="$work/root/bin:$tools/bin:$tools/conda/bin:/usr/sbin:/usr/bin:/sbin:/bin" KUBECONFIG="$work/admin.conf" DFS_KUBERNETES_TOOLS="$tools" \
      unshare --net --mount --pid --uts --ipc --kill-child --mount-proc "$self" run-control-plane "$work"
  ) >"$work/log/control.log" 2>&1 </dev/null &
  disown
  await 60 test -e "$work/api.crt"
  pgrep --parent "$(cat "$work/starter")" >"$work/pid"
  for name in . $(node_names); do await 400 test -e "$work/$name/runs"; done
  for name in $(node_names); do await 300 inside kubectl wait --for condition=Ready "node/$name"; done
  await 120 inside kubectl get serviceaccount default
}

# import_image [on NODE] gives a node the image of dfs, as dfs:1 and dfs:2.
import_image() {
  "$@" ctr --namespace k8s.io images import --local --index-name docker.io/library/dfs:test "$work/dfs.tar"
  "$@" ctr --namespace k8s.io images tag --force docker.io/library/dfs:{test,1,2}
}

# load_image gives each node the newest image. The caller is inside.
load_image() {
  local name
  for name in $(node_names); do import_image on "$name"; done >/dev/null
}

# members FILE lists the processes in the control groups that the file names.
members() { xargs -r -I GROUP find GROUP -name cgroup.procs -exec cat {} + <"$1" 2>/dev/null | sort -u; }

# abort_mounts FILE ends the connections of their FUSE mounts. A process that waits for one of them ignores SIGKILL.
abort_mounts() {
  local pid
  for pid in $(members "$1"); do cat "/proc/$pid/mountinfo" 2>/dev/null; done | awk '/ - fuse\.dfs/ && $5 ~ /^\/var\/lib\/kubelet\// { sub(/.*:/, "", $3); print $3 }' | sort -u |
    unshare --mount sh -c 'mount -t fusectl fusectl /sys/fs/fuse/connections 2>/dev/null; while read -r n; do echo 1 >"/sys/fs/fuse/connections/$n/abort"; done'
}

no_members() { [[ -z $(members "$1") ]]; }

end_groups() { # FILE
  local group
  abort_mounts "$1" || true
  members "$1" | grep -vx 0 | xargs -r kill -KILL 2>/dev/null || true
  await 120 no_members "$1"
  while read -r group; do [[ ! -d $group ]] || await 30 find "$group" -depth -type d -delete; done <"$1"
}

stop_kubernetes() {
  [[ ! -s $work/groups ]] || end_groups "$work/groups"
  rm -rf --one-file-system "$work"
}
