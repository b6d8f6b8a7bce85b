# README.md explains each value. Set either cluster.disks or existing.
image:
  repository: dfs
  tag: latest
  pullPolicy: IfNotPresent
  pullSecrets: []

existing: ""
existingSecret: ""

cluster:
  disks: []
  masters: 3
  masterDir: ""
  masterMemory: 1GiB
  policy: ""
  path: /k8s
  restartPatience: 300
  nodeSelector: {}
  tolerations: []
  priorityClassName: system-cluster-critical
  masterArgs: []
  chunkArgs: []
  masterResources: {requests: {cpu: 100m, memory: 256Mi}}
  chunkResources: {requests: {cpu: 100m, memory: 256Mi}}

driver: csi.dfs.io
logLevel: info

storageClass:
  create: true
  name: ""
  default: false
  reclaimPolicy: Delete
  parameters: {}
  mountOptions: []

snapshotClass:
  create: auto
  name: ""
  deletionPolicy: Delete

controller:
  provisionerImage: registry.k8s.io/sig-storage/csi-provisioner:v6.4.1
  resizerImage: registry.k8s.io/sig-storage/csi-resizer:v2.3.1
  snapshotterImage: registry.k8s.io/sig-storage/csi-snapshotter:v8.7.1
  nodeSelector: {}
  tolerations: []
  priorityClassName: system-cluster-critical
  resources: {requests: {cpu: 10m, memory: 32Mi}}

node:
  kubeletDir: /var/lib/kubelet
  stateDir: /var/lib/dfs-csi
  memory: 1GiB
  diskCache: ""
  diskCacheSize: "0"
  nodeSelector: {}
  tolerations: [{operator: Exists}]
  priorityClassName: system-node-critical
  resources: {requests: {cpu: 250m, memory: 128Mi}}

s3:
  enabled: false
  token: ""
  replicas: 2
  serviceType: ClusterIP
  tlsSecret: ""
  args: []
  resources: {requests: {cpu: 50m, memory: 128Mi}}

monitoring:
  enabled: false
  labels: {}
  boardLabels: {grafana_dashboard: "1"}
  certificateSecret: ""
  serverName: ""
  open: false
