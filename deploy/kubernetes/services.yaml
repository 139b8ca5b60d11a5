# Written by deploy/helm/render.sh from the chart.
# For clients: S3 and the console of the pods that are ready.
apiVersion: v1
kind: Service
metadata:
  name: bixi
spec:
  selector: {app.kubernetes.io/name: bixi}
  # A session of the console stays with one pod.
  sessionAffinity: ClientIP
  ports:
    - {name: s3, port: 9000, targetPort: s3}
    - {name: admin, port: 9001, targetPort: admin}
---
# All pods are one NFS server. A machine stays with one pod until that fails, and keeps its locks when it moves to another.
apiVersion: v1
kind: Service
metadata:
  name: bixi-nfs
spec:
  selector: {app.kubernetes.io/name: bixi}
  sessionAffinity: ClientIP
  ports:
    - {name: nfs, port: 2049, targetPort: nfs}
---
# A stable name for each pod. Pods need each other to become ready, so the names exist before that.
apiVersion: v1
kind: Service
metadata:
  name: bixi-nodes
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {app.kubernetes.io/name: bixi}
  ports:
    - {name: internal, port: 7100, targetPort: internal}
---
# The kernel of an NVMe host keeps the address that it was given, so each pod needs one that outlives it.
apiVersion: v1
kind: Service
metadata:
  name: bixi-0-nvme
spec:
  publishNotReadyAddresses: true
  selector: {statefulset.kubernetes.io/pod-name: bixi-0}
  ports:
    - {name: nvme, port: 4420, targetPort: nvme}
---
# The kernel of an NVMe host keeps the address that it was given, so each pod needs one that outlives it.
apiVersion: v1
kind: Service
metadata:
  name: bixi-1-nvme
spec:
  publishNotReadyAddresses: true
  selector: {statefulset.kubernetes.io/pod-name: bixi-1}
  ports:
    - {name: nvme, port: 4420, targetPort: nvme}
---
# The kernel of an NVMe host keeps the address that it was given, so each pod needs one that outlives it.
apiVersion: v1
kind: Service
metadata:
  name: bixi-2-nvme
spec:
  publishNotReadyAddresses: true
  selector: {statefulset.kubernetes.io/pod-name: bixi-2}
  ports:
    - {name: nvme, port: 4420, targetPort: nvme}
