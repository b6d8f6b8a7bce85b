# Set either cluster.disks or existing. scripts/gen makes README.md from these comments.

image:
  # The image that `scripts/package --push` has put into your registry. The project publishes none.
  repository: dfs
  # The tag of that image. Quote one that looks like a number: `"1.10"`.
  tag: latest
  # When nodes pull the image.
  pullPolicy: IfNotPresent
  # Names of Secrets for the registry.
  pullSecrets: []

# `TOKEN@ADDRESS` of a cluster that runs, from `dfs auth token --role csi --path /k8s`. Several addresses: `--set 'existing={TOKEN@A,B,C}'`.
existing: ""
# A Secret with `TOKEN@ADDRESSES` under the key `masters`. Then `existing` has only the addresses.
existingSecret: ""

cluster:
  # One folder for each disk, the same on all nodes. With it the chart runs a cluster, in the network of the nodes.
  disks: []
  # Folders that an upgrade may take out of `disks`. Their copies are rebuilt node by node, and data with a single copy on them is lost.
  droppedDisks: []
  # 1, 3 or 5. The operator gives their nodes the label `DRIVER/master=true`, and spreads them over zones. Nodes that you have labelled count.
  masters: 3
  # The data folder of a master. Choose a fast disk. Empty: `master` on the first disk. An upgrade cannot change it.
  masterDir: ""
  # Give 1 GiB for each 10 million files.
  masterMemory: 1GiB
  # The storage policy of the root. Empty: `copies=3`, which needs three nodes.
  policy: ""
  # The folder of the volumes. It counts at the first install only.
  path: /k8s
  # Seconds that a daemon waits for its turn when its pod is deleted. After that it stops anyway. In a rollout it waits until the cluster can spare it.
  restartPatience: 300
  # The nodes that store data. Empty: the nodes of the first install, and those with the label `DRIVER/storage=true`.
  nodeSelector: {}
  # Taints that the storage nodes may have.
  tolerations: []
  # Priority class of masters and chunk servers. With this one the kernel ends them last when memory is short. Empty: none.
  priorityClassName: system-node-critical
  # Extra flags for `dfs-master`.
  masterArgs: []
  # Extra flags for `dfs-chunk`.
  chunkArgs: []
  # Resources of each master. Without a request of memory it requests `masterMemory`.
  masterResources: {requests: {cpu: 100m}}
  # Resources of each chunk server.
  chunkResources: {requests: {cpu: 100m, memory: 256Mi}}

# The name of the driver. Each release needs its own.
driver: csi.dfs.io
# `debug`, `info`, `warn` or `error`.
logLevel: info
# Annotations of all pods.
podAnnotations: {}

storageClass:
  # Create a StorageClass.
  create: true
  # Empty: the name of the release.
  name: ""
  # Claims without a class get this one.
  default: false
  # `Retain` keeps a volume when its claim goes.
  reclaimPolicy: Delete
  # `policy`, `files`, `trash`, `schedule`, `readRate`, `writeRate`, `operationsRate` and `fsGroup`. A class is immutable: delete it before an upgrade with other values.
  parameters: {}
  # Mount options of its volumes.
  mountOptions: []

snapshotClass:
  # `auto` makes the class if Kubernetes has the CRDs of snapshots.
  create: auto
  # Empty: the name of the release.
  name: ""
  # `Retain` keeps a snapshot when its `VolumeSnapshot` goes.
  deletionPolicy: Delete
  # Labels of the class, by which a backup tool such as Velero finds it.
  labels: {}

controller:
  # Pods of the controller, and of the operator. One of each acts, and the others stand by.
  replicas: 2
  # The sidecar that creates and deletes volumes.
  provisionerImage: registry.k8s.io/sig-storage/csi-provisioner:v6.4.1
  # The sidecar that expands volumes.
  resizerImage: registry.k8s.io/sig-storage/csi-resizer:v2.3.1
  # The sidecar that takes snapshots.
  snapshotterImage: registry.k8s.io/sig-storage/csi-snapshotter:v8.7.1
  # Where the controller, the operator, the S3 gateways and `dfs-mirror` run.
  nodeSelector: {}
  # The affinity of those pods.
  affinity: {}
  # Taints that those nodes may have.
  tolerations: []
  # Priority class of the controller and the operator. In place of a `system-` class they get one of the chart that preempts no pod. Empty: none.
  priorityClassName: system-cluster-critical
  # Resources of each container of the controller.
  resources: {requests: {cpu: 10m, memory: 32Mi}}

node:
  # The kubelet's folder.
  kubeletDir: /var/lib/kubelet
  # Has the node's certificate, and the keeper's socket. An upgrade cannot change it.
  stateDir: /var/lib/dfs-csi
  # Memory for all volumes of a node together.
  memory: 1GiB
  # A folder on each node for one [disk cache](../docs/manual/disk-cache.md).
  diskCache: ""
  # Size of the disk cache. 0: half of the free space.
  diskCacheSize: "0"
  # The nodes whose pods can have volumes.
  nodeSelector: {}
  # The affinity of the plugin and the keeper.
  affinity: {}
  # On how many nodes a rollout replaces the plugin and the keeper at once: a number or a percentage. Each dead node counts.
  maxSurge: 10
  # Taints that those nodes may have.
  tolerations: [{operator: Exists}]
  # Priority class of the plugin and the keeper. In place of a `system-` class the plugin gets one of the chart that preempts no pod. Empty: none.
  priorityClassName: system-node-critical
  # Resources of the plugin. On a busy node, all volumes share the CPU that it requests. Without a request of memory it requests `node.memory`.
  resources: {requests: {cpu: 250m}}

s3:
  # [S3 gateways](../docs/manual/s3.md) behind the Service `RELEASE-s3`, on port 7600.
  enabled: false
  # With `existing`: what `dfs auth token --role s3` prints. Each new pod needs it, so give it a long `--for`.
  token: ""
  # The number of gateways.
  replicas: 2
  # Or `NodePort`, `LoadBalancer`.
  serviceType: ClusterIP
  # A Secret with certificate and key under `tls-combined.pem`. Empty: plain HTTP.
  tlsSecret: ""
  # Addresses or networks of your ingress or proxy, such as `[10.42.7.0/24]`. Bucket policies believe only their `X-Forwarded-For` and `X-Forwarded-Proto`.
  trustedProxies: []
  browser:
    # The [page for buckets](../docs/manual/s3-browser.md), on port 7601 of the same Service.
    enabled: false
    # The URL at which browsers reach S3, such as `https://s3.example.org`. Empty: the page's host, at port 7600.
    endpoint: ""
  # More flags for `dfs-s3`.
  args: []
  # Resources of each gateway.
  resources: {requests: {cpu: 50m, memory: 128Mi}}

mirror:
  # Run `dfs-mirror`, which makes [backups](../docs/manual/back-up-files.md) and mirrors. Not with `existing`.
  enabled: false
  # A PersistentVolumeClaim outside of this dfs, for repositories below `/vault`. Empty: backups go only to buckets.
  claim: ""
  # Resources of `dfs-mirror`.
  resources: {requests: {cpu: 50m, memory: 256Mi}}

monitoring:
  # Install dashboards as a ConfigMap, and alerts as a `PrometheusRule` with a `PodMonitor` (a ConfigMap without those CRDs).
  enabled: false
  # Labels by which Prometheus finds the alerts and the monitor.
  labels: {}
  # Labels by which Grafana finds the dashboards.
  boardLabels: {grafana_dashboard: "1"}
  # A Secret with the files of `dfs auth certificate`.
  certificateSecret: ""
  # The `server_name` that this command prints.
  serverName: ""
  # In place of a certificate: all who reach the nodes can read metrics and profiles. Only then do node plugins serve theirs, on port 7780.
  open: false
