# Written by deploy/helm/render.sh from the chart.
apiVersion: storage.k8s.io/v1
kind: StorageClass
metadata:
  name: bixi-block
provisioner: csi.bixi
allowVolumeExpansion: true
# Deleted files give their space back.
mountOptions: [discard]
parameters:
  csi.storage.k8s.io/fstype: "ext4"
---
apiVersion: storage.k8s.io/v1
kind: StorageClass
metadata:
  name: bixi-files
provisioner: csi.bixi
allowVolumeExpansion: true
parameters:
  type: files
---
apiVersion: storage.k8s.io/v1
kind: CSIDriver
metadata:
  name: csi.bixi
spec:
  attachRequired: true
  fsGroupPolicy: File
