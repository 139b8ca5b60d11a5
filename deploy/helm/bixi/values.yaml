image:
  repository: bixi
  # By default the chart's version.
  tag: ""

cluster:
  enabled: true
  # Three or more, on as many machines.
  replicas: 3
  # Only for the first start. Make it empty before you run `bixi cluster set-redundancy`.
  redundancy: copies:3
  # Of each pod. The class must not be one of this driver.
  storage: 100Gi
  storageClassName: ""
  # It has BIXI_ROOT_ACCESS_KEY and BIXI_ROOT_SECRET_KEY.
  rootSecret: bixi-root
  resources:
    requests: {cpu: 500m, memory: 1Gi}
    limits: {memory: 2Gi}

csi:
  enabled: true
  driverName: csi.bixi
  # By default the cluster of this release.
  adminAddress: ""
  # A ConfigMap with ca.crt, if adminAddress is https:// with an authority of your own.
  authorityConfigMap: ""
  # Each has the key of a user with the policy of that name, as `credentials`.
  controllerSecret: bixi-csi-controller
  nodeSecret: bixi-csi-node
  # Networks that exports admit beside their node's own address. A node reaches pods from an address in the network of pods, so
  # narrow this to that network. For a cluster outside Kubernetes make it empty.
  allow: [10.0.0.0/8, 172.16.0.0/12, 192.168.0.0/16]
  kubeletDirectory: /var/lib/kubelet
  storageClass:
    name: bixi-block
    parameters:
      csi.storage.k8s.io/fstype: ext4
  # A class for snapshots. It needs the snapshot controller of Kubernetes with its resource definitions.
  snapshots: false
  # Required: the host of the Kubernetes project's image registry, or of your mirror of it.
  sidecarRegistry: ""
  sidecars:
    provisioner: sig-storage/csi-provisioner:v5.2.0
    attacher: sig-storage/csi-attacher:v4.8.1
    resizer: sig-storage/csi-resizer:v1.13.2
    snapshotter: sig-storage/csi-snapshotter:v8.2.1
    registrar: sig-storage/csi-node-driver-registrar:v2.13.0
