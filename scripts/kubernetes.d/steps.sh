# shellcheck shell=bash disable=SC2154,SC2016 # work and tools are those of scripts/kubernetes-test; lines of shell are for pods
# What must hold. The step NAME is the function step_NAME, here or in pool.sh and changes.sh.

steps=(values install manual modes size snapshots folder retained parameters rate users names s3 token fencing handover both dead postgres upgrade
  drain pool expiry second-fault existing reinstall clean recover gitops released)

run_steps() {
  local step
  report_failures
  for step in ${1//,/ }; do
    say "$step"
    "step_${step//-/_}"
  done
}

report_failures() {
  trap 'echo "scripts/kubernetes-test: failed in ${FUNCNAME[*]}, from line ${BASH_LINENO[*]}" >&2' ERR
  trap '(($? == 0)) || describe_failure >&2' EXIT
}

describe_failure() {
  kubectl get pods,pvc --all-namespaces --output wide
  kubectl get events --all-namespaces --field-selector type=Warning --sort-by .lastTimestamp | tail -n 15
  ours logs --selector app.kubernetes.io/name=dfs --all-containers --prefix --tail 4 --max-log-requests 50 --ignore-errors | cut -c 1-400
}

step_values() {
  local own='cluster.disks={/srv/dfs}' token
  token=dfs1-$(printf 'a%.0s' {1..76})
  helm lint --quiet --strict "$repository/chart" --set "$own"
  fails 'say where the data goes' chart template dfs storage
  fails 'only one of them' chart template dfs storage --set "$own,existing=$token@a"
  fails 'want TOKEN@ADDRESS' chart template dfs storage --set existing=192.0.2.1
  fails 'dfs setup mirror' chart template dfs storage --set "existing=$token@a,mirror.enabled=true"
  says 'claimName: "vault"' chart template dfs storage --set "$own,mirror.enabled=true,mirror.claim=vault"
  fails 'whole path of a folder' chart template dfs storage --set 'cluster.disks={srv}'
  fails 'a folder twice' chart template dfs storage --set 'cluster.disks={/srv/a,/srv/a/}'
  fails 'masters' chart template dfs storage --set "$own,cluster.masters=2"
  fails 'disk' chart template dfs storage --set 'cluster.disk=/srv/dfs'
  fails 'want copies=1' chart template dfs storage --set "$own,storageClass.parameters.policy=raid5"
  fails 'size with a unit' chart template dfs storage --set "$own,node.memory=2"
  fails 'too few' chart install dfs storage --dry-run=server --set "$own,cluster.masters=5"
  fails 'want 128MiB' chart template dfs storage --set "$own,node.memory=64MiB"
  fails 'want 1GiB' chart template dfs storage --set "$own,cluster.masterMemory=512MiB"
  fails 'nolock.*does not know' chart install dfs storage --dry-run=server --set "$own,storageClass.mountOptions={noatime,nolock}"
  # An install of 0.3.0 can work with these.
  says 'warnings: .*nolock.*does not know' chart template dfs storage --set "$own,storageClass.mountOptions={noatime,nolock}"
  says 'warnings: .*tag in quotes' helm template "$repository/chart" --set "$own" --values <(echo 'image: {tag: 1.10}')
  says 'warnings: .*outlive a reboot.*by commas' chart template dfs storage --set 'cluster.disks={/dev/sdb,/srv/a /srv/b}'
  says 'warnings: .*belongs to the chunk server.*chunkResources.*write Mi' chart template dfs storage --set "$own,cluster.masterDir=/srv/dfs/chunk,cluster.chunkResources.requests.memory=512m"
  says 'image: "dfs:1.5"' helm template "$repository/chart" --set "$own" --values <(echo 'image: {tag: 1.5}')
  says '--memory=192MiB' chart template dfs storage --set "$own,node.resources.limits.memory=256Mi"
  says '"memory":"953Mi"' chart template dfs storage --set "$own,cluster.masterResources.limits.memory=1G"
  says 'trash: "off"' chart template dfs storage --set "$own,enabled=true" --values <(echo 'storageClass: {parameters: {trash: off}}')
  says '"memory":"1536Mi"' chart template dfs storage --set "$own,cluster.masterMemory=1.5G"
  says '"velero": "true"' chart template dfs storage --set "$own,snapshotClass.create=true,snapshotClass.labels.velero=true"
  says 'annotations: ."team":"7"' chart template dfs storage --set "$own,podAnnotations.team=7"
  says 'maxUnavailable: 0$' chart template dfs storage --set "$own,cluster.masters=1" --show-only templates/cluster.yaml
  says 'maxSurge: 25%' chart template dfs storage --set "$own,node.maxSurge=25%"
  says '--masters=a,b,c"' chart template dfs storage --set "existing={$token@a,b,c}"
  says '--memory=2GiB' chart template dfs storage --set 'cluster.disks=/srv/dfs,node.memory=2 Gi'
  says 'alert: DfsNoLeader' chart template dfs storage --set "$own,monitoring.enabled=true,monitoring.open=true" --api-versions monitoring.coreos.com/v1
}

# oom_score CONTAINER prints what the kubelet of node-1 has asked for. The machine may allow no process a negative score.
oom_score() {
  local ctr=(on node-1 ctr --namespace k8s.io containers) id
  id=$("${ctr[@]}" list --quiet "labels.\"io.kubernetes.container.name\"==$1" | sed -n 1p)
  "${ctr[@]}" info "$id" | jq -r '.Extensions[].value | @base64d | fromjson | .. | .oom_score_adj? // empty'
}

step_install() {
  local status name
  install_own --set s3.enabled=true,s3.replicas=1,monitoring.enabled=true,monitoring.open=true
  all_ready
  await 120 admin status
  status=$(ours exec dfs-master-0 -- dfs status --output json)
  expect masters "$(jq '.masters | length' <<<"$status")" "$(($(cat "$work/nodes") < 3 ? 1 : 3))"
  expect 'the cluster in the Secret' "$(field --namespace storage secret dfs-cluster .data.id | base64 -d)" "$(jq -r .cluster <<<"$status")"
  for name in $(node_names); do
    expect "zone of $name" "$(jq -r --arg name "$name" '.servers[] | select(.name == $name).zone' <<<"$status")" "zone-${name#node-}"
  done
  fails 'cannot change' chart upgrade dfs storage --reuse-values --dry-run=server --set node.stateDir=/var/lib/other
  fails 'lacks /srv/dfs' chart upgrade dfs storage --reuse-values --dry-run=server --set 'cluster.disks={/srv/typo},cluster.masterDir=/srv/dfs/master'
  chart template dfs default --set 'cluster.disks={/srv/dfs}' --show-only templates/node.yaml |
    fails 'belongs to the release dfs in the namespace storage' kubectl create --dry-run=server --filename -
  fails 'lose their mounts' ours patch daemonset dfs-keeper --dry-run=server --patch '{"spec": {"template": {"spec": {"nodeSelector": {"pool": "typo"}}}}}'
  fails 'lose their majority' ours scale statefulset dfs-master --replicas 0
  for name in master chunk keeper; do expect "the OOM score of the $name" "$(oom_score $name)" -997; done
  says disk-pressure field --namespace storage pod dfs-master-0 .spec.tolerations
  kubectl get storageclass/dfs volumesnapshotclass/dfs >/dev/null
  says DfsServerDown field --namespace storage configmap dfs-rules .data
  says dfs-cluster.json field --namespace storage configmap dfs-boards .data
  await 60 says dfs_master_leading curl -fsS "http://$(address_of node-1):7480/metrics"
  for name in node chunk; do
    fails ^no kubectl auth can-i get secret/dfs-csi-token --namespace storage --as "system:serviceaccount:storage:dfs-$name"
  done
  fails ^no kubectl auth can-i get secret/dfs-master-token --namespace storage --as system:serviceaccount:storage:dfs-controller
}

# example NUMBER prints a block of YAML from the manual.
example() { awk -v n="$1" '/^```/ { shown = /yaml/ && ++seen == n; next } shown' "$repository/docs/manual/kubernetes.md" | sed 's/busybox/shell:test/'; }

step_manual() {
  example 1 | apply
  running writer
  await 60 within writer 'test -s /notes/first'
  example 2 | apply && example 3 | apply
  { claim home ReadWriteOnce 1Gi '.storageClassName = "dfs-home"' && pod a node-1 restored,clone,home; } | apply
  running a
  expect 'both copies' "$(within a 'cat /restored/first /clone/first' | xargs)" 'hello hello'
  clear_away && gone storageclass dfs-home
}

step_modes() {
  { claim many ReadWriteMany 1Gi && claim once ReadWriteOnce 1Gi && claim single ReadWriteOncePod 1Gi &&
    pod a node-1 many,once,single && pod b node-2 many && pod c node-1 once &&
    pod reader node-3 many '.volumes[0].persistentVolumeClaim.readOnly = true'; } | apply
  running a b c reader
  { pod second-node node-2 once && pod second-pod node-1 single; } | apply
  within a 'echo from a >/many/f; echo one node >/once/f; echo one pod >/single/f'
  expect 'another node' "$(within b 'cat /many/f; echo from b >>/many/f')" 'from a'
  expect 'a reader' "$(within reader 'cat /many/f' | xargs)" 'from a from b'
  expect 'another pod of the node' "$(within c 'cat /once/f')" 'one node'
  fails Read-only within reader 'echo >/many/g'
  event second-pod ReadWriteOncePod
  event second-node node-1
  # A node has only the volumes of its pods.
  expect 'mounts of node-3' "$(on node-3 grep -c 'globalmount.* fuse' /proc/mounts)" 1
  gone pod a c
  running second-node second-pod
  expect 'the next node' "$(within second-node 'cat /once/f')" 'one node'
  clear_away
}

used_by_kubelet() { kubectl get --raw /api/v1/nodes/node-1/proxy/stats/summary | jq -r '.pods[].volume[]? | select(.pvcRef.name == "small") | "\(.usedBytes) of \(.capacityBytes)"'; }

step_size() {
  local size='df -k /small | awk "END { print \$(NF - 4) }"'
  { claim small ReadWriteOnce 10Mi && pod a node-1 small; } | apply
  running a
  expect df "$(within a "$size")" 10240
  within a 'dd if=/dev/urandom of=/small/f bs=1M count=10 conv=fsync 2>/dev/null'
  fails 'quota exceeded' within a 'echo | dd of=/small/g conv=fsync'
  await 120 says '^10485760 of 10485760$' used_by_kubelet
  claim small ReadWriteOnce 25Mi | apply
  kubectl wait --for jsonpath=.status.capacity.storage=25Mi --timeout 120s pvc small >/dev/null
  await 60 says '^25600$' within a "$size"
  within a 'dd if=/dev/urandom of=/small/g bs=1M count=15 conv=fsync 2>/dev/null'
  expect restarts "$(field pod a '.status.containerStatuses[0].restartCount')" 0
  clear_away
}

step_snapshots() {
  local sum from='.dataSource = {apiGroup: "snapshot.storage.k8s.io", kind: "VolumeSnapshot", name: "monday"}'
  { claim source ReadWriteOnce 100Mi && pod a node-1 source; } | apply
  running a
  sum=$(within a 'mkdir /source/d; head -c 5000000 /dev/urandom >/source/d/big; echo monday >/source/day; md5sum </source/d/big')
  snapshot monday source | apply
  kubectl wait --for jsonpath=.status.readyToUse=true --timeout 120s volumesnapshot monday >/dev/null
  within a 'echo tuesday >/source/day'
  claim clone ReadWriteOnce 200Mi '.dataSource = {kind: "PersistentVolumeClaim", name: "source"}' | apply
  bound clone
  # Both outlive their source.
  gone pod a && gone "pv/$(field pvc source .spec.volumeName)" pvc/source --wait=false
  { claim restored ReadWriteOnce 100Mi "$from" && claim view ReadOnlyMany 100Mi "$from" && pod b node-2 clone,restored,view && pod c node-3 view; } | apply
  running b c
  expect days "$(within b 'cat /clone/day /restored/day /view/day' | xargs)" 'tuesday monday monday'
  expect bytes "$(within b 'for v in clone restored view; do md5sum </$v/d/big; done' | uniq)" "$sum"
  within b 'echo wednesday >/restored/day; echo thursday >/clone/day'
  expect 'the snapshot after writes to its copy' "$(within c 'cat /view/day')" monday
  fails Read-only within c 'echo >/view/day'
  clear_away
}

step_folder() {
  mount_root /run/dfs
  mkdir -p /run/dfs/k8s/models && echo weights >/run/dfs/k8s/models/f
  example 4 | apply
  { claim models ReadWriteMany 1Gi '.storageClassName = "" | .volumeName = "models"' && pod a node-2 models; } | apply
  running a
  expect 'in the pod' "$(within a 'cat /models/f; echo more >/models/g')" weights
  clear_away && gone pv models
  expect 'after its volume is gone' "$(cat /run/dfs/k8s/models/g)" more
  rm -r /run/dfs/k8s/models
  umount /run/dfs
}

step_retained() {
  local volume id
  { claim first ReadWriteOnce 1Gi && pod a node-1 first; } | apply
  running a
  within a 'echo kept >/first/f'
  volume=$(field pvc first .spec.volumeName) && id=$(field pv "$volume" .spec.csi.volumeHandle)
  kubectl patch pv "$volume" --patch '{"spec": {"persistentVolumeReclaimPolicy": "Retain"}}' >/dev/null
  gone pod a && gone pvc first && gone pv "$volume"
  { jq -n --arg id "$id" '{apiVersion: "v1", kind: "PersistentVolume", metadata: {name: "again"},
      spec: {accessModes: ["ReadWriteOnce"], capacity: {storage: "1Gi"}, csi: {driver: "csi.dfs.io", volumeHandle: $id}}}' &&
    claim second ReadWriteOnce 1Gi '.storageClassName = "" | .volumeName = "again"' && pod a node-2 second; } | apply
  running a
  expect 'the next claim' "$(within a 'cat /second/f')" kept
  says "$volume +default/second" admin volumes list
  fails 'end its pods' admin volumes remove "$volume" --yes
  clear_away && gone pv again
  await 120 admin volumes remove "$volume" --yes
}

step_parameters() {
  local folder
  { class chosen '{"policy": "copies=2", "files": "20", "trash": "3d", "schedule": "1h"}' && class wrong '{"policy": "raid5"}' && class wide '{"policy": "ec=8+3"}' &&
    for folder in chosen wrong wide; do claim $folder ReadWriteOnce 1Gi ".storageClassName = \"$folder\""; done && pod a node-1 chosen; } | apply
  running a
  folder=$(folder_of chosen)
  says copies=2 admin policy get --root "$folder"
  says 'own schedule: a snapshot every hour' admin snapshot schedule --root --path "$folder"
  within a 'echo kept >/chosen/f; touch -d 2020-01-01 /chosen/f; rm /chosen/f' # the trash takes no young file
  await 60 within a 'grep -r kept /chosen/.dfs-trash'
  fails 'quota exceeded' within a 'for n in $(seq 30); do touch /chosen/$n; done'
  event wrong 'raid5.*copies='
  event wide 'servers'
  clear_away && gone storageclass chosen wrong wide
}

# seconds_of COMMAND... prints how long a command takes.
seconds_of() { local began=$SECONDS && "$@" && echo $((SECONDS - began)); }

both_write() {
  within a 'dd if=/dev/zero of=/slow/a bs=64k count=160 2>/dev/null' &
  within b 'dd if=/dev/zero of=/slow/b bs=64k count=160 2>/dev/null' && wait $!
}

step_rate() {
  local took
  { class slow '{"writeRate": "1 MiB/s", "operationsRate": "500"}' && class typo '{"readRate": "100"}' &&
    claim slow ReadWriteMany 1Gi '.storageClassName = "slow"' && claim typo ReadWriteOnce 1Gi '.storageClassName = "typo"' &&
    pod a node-1 slow && pod b node-2 slow; } | apply
  running a b
  took=$(seconds_of both_write)
  echo "   two nodes have written 20 MiB at 1 MiB/s in $took s"
  ((took >= 17)) || die "the rate of the class does not hold"
  says 'volume default/slow .* of 1.0 MiB .* of 500 .* [1-9][0-9]*s +2$' admin rate list

  # At this rate the write would take a quarter of an hour.
  says ' 100.0 KiB' admin rate set --volume slow --write 100K
  sleep 3
  took=$(seconds_of within a 'dd if=/dev/zero of=/slow/c bs=1M count=90 2>/dev/null & sleep 2; kill $!; ! wait $!')
  ((took < 60)) || die "a signal has not ended the wait of a pod"
  event typo 'give a unit'
  clear_away && gone storageclass slow typo
  await 240 says 'no rate limits' admin rate list
}

step_users() {
  local user='.securityContext = {runAsUser: 1000, runAsGroup: 1000, fsGroup: 2000}' changed
  { claim group ReadWriteOnce 1Gi && claim mapped ReadWriteMany 1Gi && pod a node-1 group "$user" &&
    pod b node-2 mapped '.hostUsers = false' && pod c node-3 mapped; } | apply
  running a b c
  expect 'a new file' "$(within a 'mkdir /group/d; echo >/group/d/f; stat -c %u:%g /group/d/f')" 1000:2000
  # A walk would give this file the group again.
  changed=$(within a 'chgrp 1000 /group/d/f; stat -c "%g %z" /group/d/f')
  gone pod a && pod a node-2 group "$user" | apply
  says '^ *0 +[1-9][0-9]* +65536$' within b 'cat /proc/self/uid_map'
  expect 'owners in a user namespace' "$(within b 'echo >/mapped/f; echo >/mapped/g; chown 7:8 /mapped/g; stat -c %u:%g /mapped/f /mapped/g' | xargs)" '0:0 7:8'
  expect 'owners outside of it' "$(within c 'stat -c %u:%g /mapped/f /mapped/g' | xargs)" '0:0 7:8'
  running a
  expect 'the file after the next start' "$(within a 'stat -c "%g %z" /group/d/f')" "$changed"
  clear_away
}

step_names() {
  { claim busy ReadWriteOnce 1Gi && pod worker node-2 busy '.containers[0].command = ["sh", "-c", "while date >/busy/f; do usleep 50000; done"]'; } | apply
  running worker
  await 60 says 'default/busy.*node-2' admin volumes list
  await 60 says worker admin top --for 2s
  clear_away
}

step_s3() {
  local s3
  rolled_out storage deployment/dfs-s3
  { claim site ReadWriteMany 1Gi && pod a node-1 site; } | apply
  running a
  eval "$(admin s3 key add test --user 0 --path "$(folder_of site)" 2>/dev/null)"
  s3=(curl -fsS --aws-sigv4 aws:amz:us-east-1:s3 --user "$AWS_ACCESS_KEY_ID:$AWS_SECRET_ACCESS_KEY" --header 'x-amz-content-sha256: UNSIGNED-PAYLOAD')
  AWS_ENDPOINT_URL=http://$(field --namespace storage pods --selector app.kubernetes.io/component=s3 '.items[0].status.podIP'):7600
  "${s3[@]}" --request PUT "$AWS_ENDPOINT_URL/pages"
  within a 'echo from a pod >/site/pages/index'
  expect 'the object' "$("${s3[@]}" "$AWS_ENDPOINT_URL/pages/index")" 'from a pod'
  admin s3 bucket remove pages >/dev/null && admin s3 key remove test >/dev/null
  clear_away
}

# The manual's pod has no secret. It runs the node's curl in the place of an SDK; scripts/s3-test runs those.
step_token() {
  local role url account login
  rolled_out storage deployment/dfs-s3
  { claim lake ReadWriteMany 1Gi && pod a node-1 lake; } | apply
  running a
  within a 'mkdir /lake/b && echo from a volume >/lake/b/k'
  admin s3 key add etl --user 0 --path "$(folder_of lake)" >/dev/null 2>&1
  admin s3 bucket add lake "$(folder_of lake)/b" >/dev/null
  role=$(admin s3 key trust etl --issuer kubernetes --audience dfs --subject system:serviceaccount:default:loader -o json 2>/dev/null | jq -r .role_arn)
  url=http://$(field --namespace storage pods --selector app.kubernetes.io/component=s3 '.items[0].status.podIP'):7600
  for account in loader stranger; do
    kubectl create serviceaccount $account --dry-run=client --output json | apply
    pod $account node-2 '' "$(with_folders /usr) | .serviceAccountName = \"$account\" |"'
      .volumes += [{name: "token", projected: {sources: [{serviceAccountToken: {audience: "dfs", path: "token"}}]}}] |
      .containers[0].volumeMounts += [{name: "token", mountPath: "/var/run/dfs"}]' | apply
  done
  running loader stranger
  login="/usr/bin/curl -sS -d Action=AssumeRoleWithWebIdentity -d RoleArn=$role -d RoleSessionName=pod --data-urlencode WebIdentityToken@/var/run/dfs/token $url"
  says 'AccessDenied.*default:stranger' within stranger "$login"
  says SessionToken within loader "$login >/tmp/answer; cat /tmp/answer"
  # shellcheck disable=SC2016 # for the pod's shell
  local signed='of() { sed -n "s,.*<$1>\(.*\)</$1>.*,\1,p" /tmp/answer; }
    /usr/bin/curl -sS --aws-sigv4 aws:amz:us-east-1:s3 --user "$(of AccessKeyId):$(of SecretAccessKey)" \
      --header "x-amz-security-token: $(of SessionToken)" --header "x-amz-content-sha256: UNSIGNED-PAYLOAD"'
  expect 'the object' "$(within loader "$signed $url/lake/k")" 'from a volume'
  within loader "$signed --fail --upload-file /etc/passwd $url/lake/put"
  within a 'cmp /etc/passwd /lake/b/put'
  admin s3 key trust etl --remove --issuer kubernetes >/dev/null
  says InvalidToken within loader "$signed $url/lake/k"
  admin s3 bucket remove lake >/dev/null && admin s3 key remove etl >/dev/null
  clear_away
  gone serviceaccount loader stranger
}

# The old node's kubelet hangs, while its pod and its plugin go on. That is worse than a node that is off or cut off.
step_fencing() {
  local kubelet lines
  { claim fenced ReadWriteOnce 1Gi && pod old node-3 fenced "$(with_folders /srv) |"'
    .containers[0].command = ["sh", "-c", "while :; do echo old | dd of=/fenced/log oflag=append conv=notrunc,fsync 2>/dev/null && echo ok || echo failed; usleep 100000; done >/srv/writes"]'; } | apply
  running old
  await 60 grep -q ok "$work/node-3/srv/writes"
  kubelet=$(process_of node-3 kubelet)
  kill -STOP "$kubelet"
  gone pod old --force --grace-period 0 2>/dev/null
  pod new node-2 fenced '.containers[0].command = ["sh", "-c", "echo new >>/fenced/log; exec sleep 1000"]' | apply
  running new
  lines=$(wc -l <"$work/node-3/srv/writes")
  await 120 says failed tail -n "+$((lines + 2))" "$work/node-3/srv/writes"
  expect 'the last line' "$(within new 'tail -n 1 /fenced/log')" new
  (($(within new 'grep -c old /fenced/log') >= $(grep -c ok "$work/node-3/srv/writes"))) || die "a synced line of the old node is lost"
  kill -CONT "$kubelet"
  await 240 fails '^0$' on node-3 grep -c globalmount /proc/mounts
  clear_away
}

step_handover() {
  local written
  { claim open ReadWriteMany 1Gi && pod b node-2 open && pod a node-1 open '.restartPolicy = "Never" |
    .containers[0].command = ["sh", "-ec", "exec 3>/open/log; n=0; until [ -e /tmp/end ]; do n=$$((n + 1)); echo $n >&3; usleep 5000; done; echo $n >/tmp/written; exec sleep 1000"]'; } | apply
  running a b
  echo "   longest pause at an upgrade of the plugin: $(longest_pause a /open upgrade_plugin) ms"
  within a 'touch /tmp/end'
  await 60 within a 'test -s /tmp/written'
  written=$(within a 'cat /tmp/written')
  expect 'lines that were never synced' "$(within b 'md5sum </open/log')" "$(seq "$written" | md5sum)"
  clear_away
}

# Plugin and keeper die at once. No process has the mount then.
step_both() {
  local pids
  { claim lost ReadWriteOnce 1Gi && pod bereft node-2 lost '.containers[0].livenessProbe = {exec: {command: ["stat", "-f", "/lost"]}, periodSeconds: 2, timeoutSeconds: 60}'; } | apply
  running bereft
  within bereft 'echo synced >/lost/f; sync /lost/f /lost'
  pids=("$(process_of node-2 'dfs-csi node')" "$(process_of node-2 'dfs-csi keeper')")
  kill -STOP "${pids[@]}" && kill -KILL "${pids[@]}"
  event bereft 'mounted again'
  await 120 says '^[1-9]' field pod bereft '.status.containerStatuses[0].restartCount'
  await 120 says '^synced$' within bereft 'cat /lost/f'
  clear_away
}

acting_node() { field --namespace storage pod "$(field --namespace storage lease "$1" .spec.holderIdentity)" .spec.nodeName; } # LEASE

# stateful NODE prints a StatefulSet with the claim held, whose next pod starts on that node.
stateful() {
  pod set "$1" held | jq '{apiVersion: "apps/v1", kind: "StatefulSet", metadata,
    spec: {updateStrategy: {type: "OnDelete"}, selector: {matchLabels: .metadata}, template: {metadata: {labels: .metadata}, spec}}}'
}

# A node loses its network, with the controller, a master, a chunk server and a writer on it.
step_dead() {
  local dead next=node-1 began
  dead=$(acting_node csi.dfs.io-controller)
  [[ $dead != "$next" ]] || next="node-2"
  { claim moved ReadWriteOnce 1Gi && pod old "$dead" moved && claim held ReadWriteOnce 1Gi && stateful "$dead"; } | apply
  await 60 running old set-0
  within set-0 'echo held >/held/f; sync /held/f /held'
  stateful $next | apply
  within old 'echo old >/moved/log; sync /moved/log /moved'
  ip link set "$dead" nomaster && began=$SECONDS
  gone pod old --force --grace-period 0 2>/dev/null
  pod new $next moved | apply
  running new
  echo "   the pod runs on another node after $((SECONDS - began)) s"
  within new 'echo new >>/moved/log; sync /moved/log'
  kubectl wait --for condition=Ready=Unknown --timeout 120s "node/$dead" >/dev/null
  expect "the node of a StatefulSet's pod" "$(field pod set-0 .spec.nodeName)" "$dead"
  kubectl taint node "$dead" node.kubernetes.io/out-of-service=nodeshutdown:NoExecute >/dev/null
  await 180 says "^$next$" field pod set-0 .spec.nodeName
  running set-0
  expect 'its file on the next node' "$(within set-0 'cat /held/f')" held
  gone statefulset set
  kubectl taint node "$dead" node.kubernetes.io/out-of-service- >/dev/null
  ip link set "$dead" master nodes
  await 300 fails '^0$' on "$dead" grep -c globalmount /proc/mounts
  await 300 admin status
  all_ready
  expect 'after the node is back' "$(within new 'echo later >>/moved/log; sync /moved/log; cat /moved/log' | xargs)" 'old new later'
  clear_away
}

# --- PostgreSQL ---------------------------------------------------------------------

start_database() { # NODE
  pod database "$1" data "$(with_folders /usr "$tools/conda") |"'.restartPolicy = "Never" | .securityContext = {runAsUser: 1000, fsGroup: 1000} | .containers[0] += {
    env: [{name: "PATH", value: "/bin:'"$tools"'/conda/bin"}, {name: "PGDATA", value: "/data/db"}, {name: "PGHOST", value: "/tmp"}, {name: "PGDATABASE", value: "postgres"}],
    command: ["sh", "-ec", "[ -d $PGDATA ] || initdb --data-checksums >/dev/null; chmod 700 $PGDATA; rm -f $PGDATA/postmaster.pid; postgres -c shared_buffers=1MB -c checkpoint_timeout=30s & wait $!"]}' | apply
  running database
  await 300 within database pg_isready
}

# under_load NODE COMMAND... runs a command while PostgreSQL commits on a node. Then it kills the database, and starts it on node-2.
under_load() {
  local commits load
  claim data ReadWriteOnce 2Gi | apply
  start_database "$1"
  within database 'pgbench --initialize --quiet 2>/dev/null'
  kubectl exec database -- sh -c 'echo $$ >/tmp/load; exec pgbench --client 2 --rate 40 --time 3600' >"$work/load" 2>&1 &
  load=$!
  await 60 within database 'test -s /tmp/load'
  "${@:2}"
  within database 'kill -ALRM $(cat /tmp/load)' # as when its time is over
  wait $load || die "pgbench has failed: $(cat "$work/load")"
  commits=$(sed -n 's/^number of transactions actually processed: //p' "$work/load")
  ((commits > 0)) || die "no commits: $(cat "$work/load")"
  kubectl logs database >"$work/database.log"
  if grep -E 'WARNING|ERROR|PANIC|FATAL' "$work/database.log" | grep -Ev 'is starting up|no usable system locales'; then die "PostgreSQL has seen errors"; fi
  kill -KILL "$(pgrep --oldest --exact postgres)"
  gone pod database
  start_database node-2
  expect 'commits after a crash' "$(within database 'psql -Atc "select count(*) from pgbench_history"')" "$commits"
  expect 'the balance' "$(within database 'psql -Atc "select sum(abalance) = (select sum(delta) from pgbench_history) from pgbench_accounts"')" t
  echo "   $commits commits, no error, none lost"
  clear_away
}

replaced() { [[ $(process_of node-1 "$1") != "$2" ]] && holds_mounts node-1 "$1"; } # COMMAND PID

twenty_blows() {
  local round blow part command pid
  for round in 1 2 3 4; do
    for blow in upgrade:node kill:node delete:keeper delete:node kill:keeper; do
      part=${blow#*:} command="dfs-csi ${blow#*:}"
      pid=$(process_of node-1 "$command")
      case $blow in
        upgrade:*) upgrade_plugin ;;
        kill:node) # in turn the process, and its whole container
          if ((round % 2)); then kill -KILL "$pid"; else kill -KILL "$pid" "$(process_of node-1 'dfs-csi respawn')"; fi ;;
        kill:*) kill -KILL "$pid" ;;
        delete:*) ours delete pod --wait=false "$(pod_of "$part" node-1)" >/dev/null ;;
      esac
      await 300 replaced "$command" "$pid"
      within database "psql -qc 'create table round_${round}_${blow/:/_} as select 1'"
    done
  done
}

step_postgres() { under_load node-1 twenty_blows; }

# count_daemons prints the number of masters and chunk servers again and again.
count_daemons() { while sleep 0.2; do pgrep --count --exact 'dfs-master|dfs-chunk' || true; done; }

upgrade_chart() {
  local counting before
  before=$(pgrep --exact 'dfs-master|dfs-chunk')
  count_daemons >"$work/daemons" &
  counting=$!
  chart upgrade dfs storage --reuse-values --wait --timeout 900s --set-string "image.tag=$((3 - $(helm get values dfs --namespace storage --output json | jq -r .image.tag)))" >/dev/null
  all_ready
  kill $counting
  expect 'the fewest of six daemons' "$(sort -n "$work/daemons" | sed -n 1p)" 5
  if pgrep --exact 'dfs-master|dfs-chunk' | grep -xF "$before"; then die "these daemons have not restarted"; fi
}

step_upgrade() {
  under_load node-1 upgrade_chart
  can_spare_a_node
}

# --- A cluster that exists ----------------------------------------------------------

other() { DFS_CERTIFICATE=/run/other/master/admin.pem dfs --masters "$control" "$@"; }

step_existing() {
  local master chunk class='.storageClassName = "other"'
  mkdir -p /run/other/chunk && mount -t tmpfs -o size=300m tmpfs /run/other/chunk
  dfs-master --name other --dir /run/other/master --listen "$control:7400" --bootstrap --secure >/dev/null 2>"$work/log/other-master.log" &
  master=$!
  await 60 other auth status
  dfs-chunk --name other --dir /run/other/chunk --listen "$control:7500" --masters "$(other auth token --role chunk 2>/dev/null)" 2>"$work/log/other-chunk.log" &
  chunk=$!
  await 60 other policy set --root / copies=1
  chart install other other --set "driver=other.dfs.io,existing=$(other auth token --role csi --path /k8s 2>/dev/null)" --wait --timeout 300s >/dev/null
  { claim first ReadWriteMany 1Gi "$class" && claim later ReadWriteMany 1Gi "$class" && pod a node-1 first; } | apply
  running a && bound later
  within a 'echo here >/first/f; sync /first/f'
  says default/first other volumes list

  # A second driver in the same folder never becomes ready, and fences nobody.
  chart install twin twin --set "driver=twin.dfs.io,existing=$(other auth token --role csi --path /k8s 2>/dev/null)" \
    --set controller.replicas=1,node.kubeletDir=/srv >/dev/null
  await 240 says 'belongs to the driver "other.dfs.io@' field --namespace twin events '.items[*].message'
  await 120 says 'not the folder of the kubelet' kubectl logs --namespace twin daemonset/twin-node
  expect 'ready controllers of the twin' "$(field --namespace twin deployment twin-controller .status.readyReplicas)" ''
  within a 'echo >/first/g; sync /first/g'
  helm uninstall twin --namespace twin >/dev/null

  fails 'No space' within a 'dd if=/dev/zero of=/first/all bs=1M count=400 conv=fsync'
  await 120 says FULL other status
  claim full ReadWriteMany 1Gi "$class" | apply
  event full 'servers are full'
  within a 'rm /first/all'

  kill -STOP $master
  { claim silent ReadWriteMany 1Gi "$class" && pod b node-2 later; } | apply
  event silent 'answer'
  event b 'answer'
  kill -CONT $master
  running b && bound silent full
  expect 'after the silence' "$(within a 'cat /first/f')" here

  clear_away
  await 300 no_volumes
  helm uninstall other --namespace other --wait >/dev/null
  gone secrets --all --namespace other
  kill $chunk $master && wait $chunk $master
  umount /run/other/chunk && rm -r /run/other
}

no_volumes() { [[ -z $(kubectl get pv,volumesnapshotcontents --output name) ]]; }

# --- The end of a release -----------------------------------------------------------

no_pods() { [[ -z $(ours get pods --output name) ]]; }
uninstall() { helm uninstall dfs --namespace storage >/dev/null && await 120 no_pods; }
cluster_id() { admin status --output json | jq -r .cluster; }

step_reinstall() {
  local id sum
  { claim kept ReadWriteOnce 1Gi && pod a node-1 kept; } | apply
  running a
  id=$(cluster_id) sum=$(within a 'head -c 3000000 /dev/urandom | tee /kept/f | md5sum')
  gone pod a
  uninstall

  # With the wrong disks it makes no second cluster.
  install_own --set 'cluster.disks={/srv/typo}'
  await 120 says "no node has the folder of a master of cluster $id" ours logs --selector app.kubernetes.io/component=operator
  uninstall
  expect 'authorities on the wrong disks' "$(find "$work"/node-*/srv/typo -name authority.pem)" ''

  # The disks are enough, as after the loss of Kubernetes itself.
  gone secrets --all --namespace storage
  kubectl label nodes --all csi.dfs.io/{master,storage}- >/dev/null
  install_own
  pod a node-2 kept | apply
  all_ready && running a
  expect 'the cluster' "$(cluster_id)" "$id"
  expect 'the data' "$(within a 'md5sum </kept/f')" "$sum"
  clear_away
}

left_behind() { { admin volumes list --output name && admin quota list --output name && admin jobs list --output json | jq -r '.jobs[]? | select(.state != "done" and (.kind | test("clone|remov"))).kind' && ls -A /run/dfs/k8s; } | grep .; }

step_clean() {
  local name
  await 300 no_volumes
  mount_root /run/dfs
  await 120 fails '^$' left_behind
  umount /run/dfs
  for name in $(node_names); do await 120 fails '^0$' on "$name" grep -c ' /var/lib/kubelet/.* fuse\.dfs' /proc/mounts; done
  admin check | sed 's/^/   /'
}
