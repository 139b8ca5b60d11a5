# Written by deploy/helm/render.sh from the chart.
# Two pods, so that a volume can be taken from a dead machine also if that ran one of them. The sidecars elect who acts.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: bixi-csi-controller
  namespace: kube-system
spec:
  replicas: 2
  selector:
    matchLabels: {app.kubernetes.io/name: bixi-csi-controller}
  template:
    metadata:
      labels: {app.kubernetes.io/name: bixi-csi-controller}
    spec:
      serviceAccountName: bixi-csi-controller
      priorityClassName: system-cluster-critical
      enableServiceLinks: false
      imagePullSecrets: []
      securityContext: {runAsNonRoot: true, runAsUser: 10001, seccompProfile: {type: RuntimeDefault}}
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {app.kubernetes.io/name: bixi-csi-controller}
      containers:
        - name: bixi
          image: bixi:0.48.0
          args:
            - csi
            - controller
            - --driver-name=csi.bixi
            - --metrics-addr=0.0.0.0:9002
          env:
            - {name: BIXI_CREDENTIALS, value: /key/credentials}
            - {name: BIXI_ADMIN_ADDR, value: "bixi.default.svc:9001"}
          ports:
            - {name: metrics, containerPort: 9002}
          readinessProbe:
            httpGet: {path: /metrics, port: metrics}
          livenessProbe:
            httpGet: {path: /metrics, port: metrics}
            timeoutSeconds: 10
            periodSeconds: 20
          resources: {"requests":{"cpu":"10m","memory":"64Mi"}}
          securityContext: {allowPrivilegeEscalation: false, readOnlyRootFilesystem: true, capabilities: {drop: [ALL]}}
          volumeMounts:
            - {name: socket, mountPath: /csi}
            - {name: key, mountPath: /key, readOnly: true}
        - name: provisioner
          image: REGISTRY/sig-storage/csi-provisioner:v5.2.0
          args:
            - --csi-address=/csi/csi.sock
            - --leader-election
            - --timeout=90s
            - --extra-create-metadata
          resources: {"requests":{"cpu":"10m","memory":"32Mi"}}
          securityContext: {allowPrivilegeEscalation: false, readOnlyRootFilesystem: true, capabilities: {drop: [ALL]}}
          volumeMounts:
            - {name: socket, mountPath: /csi}
        - name: attacher
          image: REGISTRY/sig-storage/csi-attacher:v4.8.1
          args:
            - --csi-address=/csi/csi.sock
            - --leader-election
            - --timeout=90s
          resources: {"requests":{"cpu":"10m","memory":"32Mi"}}
          securityContext: {allowPrivilegeEscalation: false, readOnlyRootFilesystem: true, capabilities: {drop: [ALL]}}
          volumeMounts:
            - {name: socket, mountPath: /csi}
        - name: resizer
          image: REGISTRY/sig-storage/csi-resizer:v1.13.2
          args:
            - --csi-address=/csi/csi.sock
            - --leader-election
            - --timeout=90s
          resources: {"requests":{"cpu":"10m","memory":"32Mi"}}
          securityContext: {allowPrivilegeEscalation: false, readOnlyRootFilesystem: true, capabilities: {drop: [ALL]}}
          volumeMounts:
            - {name: socket, mountPath: /csi}
        - name: snapshotter
          image: REGISTRY/sig-storage/csi-snapshotter:v8.2.1
          args:
            - --csi-address=/csi/csi.sock
            - --leader-election
            - --timeout=90s
          resources: {"requests":{"cpu":"10m","memory":"32Mi"}}
          securityContext: {allowPrivilegeEscalation: false, readOnlyRootFilesystem: true, capabilities: {drop: [ALL]}}
          volumeMounts:
            - {name: socket, mountPath: /csi}
      volumes:
        - {name: socket, emptyDir: {}}
        - name: key
          projected:
            sources:
              - secret: {name: bixi-csi-controller}
