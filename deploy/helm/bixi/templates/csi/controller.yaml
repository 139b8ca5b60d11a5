{{- if .Values.csi.enabled }}
# Two pods, so that a volume can be taken from a dead machine also if that ran one of them. The sidecars elect who acts.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: bixi-csi-controller
  namespace: {{ .Release.Namespace }}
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
      securityContext: {runAsNonRoot: true, runAsUser: 10001, seccompProfile: {type: RuntimeDefault}}
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {app.kubernetes.io/name: bixi-csi-controller}
      containers:
        - name: bixi
          image: {{ include "bixi.image" . }}
          args:
            - csi
            - controller
            - --driver-name={{ .Values.csi.driverName }}
            - --metrics-addr=0.0.0.0:9002
            {{- range .Values.csi.allow }}
            - --allow={{ . }}
            {{- end }}
          env:
            {{- include "bixi.csi.access" . | nindent 12 }}
          ports:
            - {name: metrics, containerPort: 9002}
          securityContext: {allowPrivilegeEscalation: false, readOnlyRootFilesystem: true, capabilities: {drop: [ALL]}}
          volumeMounts:
            - {name: socket, mountPath: /csi}
            - {name: key, mountPath: /key, readOnly: true}
        {{- range list "provisioner" "attacher" "resizer" "snapshotter" }}
        - name: {{ . }}
          image: {{ include "bixi.csi.registry" $ }}/{{ index $.Values.csi.sidecars . }}
          args: [--csi-address=/csi/csi.sock, --leader-election, --timeout=90s]
          securityContext: {allowPrivilegeEscalation: false, readOnlyRootFilesystem: true, capabilities: {drop: [ALL]}}
          volumeMounts:
            - {name: socket, mountPath: /csi}
        {{- end }}
      volumes:
        - {name: socket, emptyDir: {}}
        {{- include "bixi.csi.key" (dict "secret" .Values.csi.controllerSecret "csi" .Values.csi) | nindent 8 }}
{{- end }}
