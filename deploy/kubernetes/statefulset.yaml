# Written by deploy/helm/render.sh from the chart.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: bixi
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app.kubernetes.io/name: bixi}
---
# Nodes with one disk each. docs/start/containers.md says how to make the image and the secret `bixi-root`.
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: bixi
spec:
  serviceName: bixi-nodes
  replicas: 3
  # The first start needs three pods at once, and after a stop of all pods none is ready until two run.
  podManagementPolicy: Parallel
  minReadySeconds: 30
  selector:
    matchLabels: {app.kubernetes.io/name: bixi}
  template:
    metadata:
      labels: {app.kubernetes.io/name: bixi}
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      imagePullSecrets: []
      terminationGracePeriodSeconds: 50
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        fsGroup: 10001
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: {app.kubernetes.io/name: bixi}
      containers:
        - name: bixi
          image: bixi:0.48.0
          args:
            - server
            - /data
            - --name=$(POD)
            - --internal-addr=$(POD).bixi-nodes:7100
            - --join=bixi:9001
            - --founders=bixi-0,bixi-1,bixi-2
            - --peers=bixi-nodes:7100
            - --nvme-addr=0.0.0.0:4420
            - --nvme-public-addr=$(POD)-nvme.$(NAMESPACE).svc:4420
            - --nfs-addr=0.0.0.0:2049
            - --exports-only
            # Time for the Service to stop sending new connections.
            - --stop-delay=5
          env:
            - name: POD
              valueFrom:
                fieldRef: {fieldPath: metadata.name}
            - name: NAMESPACE
              valueFrom:
                fieldRef: {fieldPath: metadata.namespace}
            - {name: BIXI_NFS_PUBLIC_ADDR, value: "bixi-nfs.$(NAMESPACE).svc:2049"}
            # The root file system is read-only, and nothing says that it is encrypted.
            - {name: XDG_STATE_HOME, value: /data/.state}
            - {name: BIXI_REDUNDANCY, value: "copies:3"}
            - {name: BIXI_ADMIN_PRIVATE, value: "true"}
          envFrom:
            - secretRef: {name: bixi-root}
          ports:
            - {name: s3, containerPort: 9000}
            - {name: admin, containerPort: 9001}
            - {name: internal, containerPort: 7100}
            - {name: nvme, containerPort: 4420}
            - {name: nfs, containerPort: 2049}
          # A new pod may wait long for the others, and an old one reads its disk first.
          startupProbe:
            httpGet: {path: /health/live, port: admin}
            periodSeconds: 2
            failureThreshold: 1800
          livenessProbe:
            httpGet: {path: /health/live, port: admin}
            timeoutSeconds: 10
            periodSeconds: 20
            failureThreshold: 6
          readinessProbe:
            httpGet: {path: /health/ready, port: admin}
            periodSeconds: 2
          resources:
            limits:
              memory: 2Gi
            requests:
              cpu: 500m
              memory: 1Gi
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /data}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 100Gi}
