{{- if .Values.cluster.enabled }}
{{- if lt (int .Values.cluster.replicas) 3 }}{{ fail "cluster.replicas must be 3 or more" }}{{ end }}
# Nodes with one disk each. docs/start/containers.md says how to make the image and the secret `bixi-root`.
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: bixi
spec:
  serviceName: bixi-nodes
  replicas: {{ .Values.cluster.replicas }}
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
          image: {{ include "bixi.image" . }}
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
            # Time for the Service to stop sending new connections.
            - --stop-delay=5
          env:
            - name: POD
              valueFrom:
                fieldRef: {fieldPath: metadata.name}
            - name: NAMESPACE
              valueFrom:
                fieldRef: {fieldPath: metadata.namespace}
            {{- with .Values.cluster.redundancy }}
            - {name: BIXI_REDUNDANCY, value: {{ quote . }}}
            {{- end }}
          envFrom:
            - secretRef: {name: {{ .Values.cluster.rootSecret }}}
          ports:
            - {name: s3, containerPort: 9000}
            - {name: admin, containerPort: 9001}
            - {name: internal, containerPort: 7100}
            - {name: nvme, containerPort: 4420}
          readinessProbe:
            httpGet: {path: /health/ready, port: admin}
            periodSeconds: 2
          resources:
            {{- toYaml .Values.cluster.resources | nindent 12 }}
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
        {{- with .Values.cluster.storageClassName }}
        storageClassName: {{ . }}
        {{- end }}
        resources:
          requests: {storage: {{ .Values.cluster.storage }}}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: bixi
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app.kubernetes.io/name: bixi}
{{- end }}
