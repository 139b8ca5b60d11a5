{{- if .Values.csi.enabled }}
{{- $name := include "bixi.name" . }}
{{- $driver := include "bixi.csi.driver" . }}
# Two pods, so that a volume can be taken from a dead machine also if that ran one of them. The sidecars elect who acts.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ $name }}-csi-controller
  namespace: {{ .Release.Namespace }}
spec:
  replicas: 2
  selector:
    matchLabels: {app.kubernetes.io/name: {{ $name }}-csi-controller}
  template:
    metadata:
      labels: {app.kubernetes.io/name: {{ $name }}-csi-controller}
    spec:
      serviceAccountName: {{ $name }}-csi-controller
      priorityClassName: {{ .Values.csi.controllerPriorityClassName | default "system-cluster-critical" }}
      enableServiceLinks: false
      {{- include "bixi.pullSecrets" . | nindent 6 }}
      securityContext: {runAsNonRoot: true, runAsUser: 10001, seccompProfile: {type: RuntimeDefault}}
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {app.kubernetes.io/name: {{ $name }}-csi-controller}
      containers:
        - name: bixi
          image: {{ include "bixi.image" . }}
          args:
            - csi
            - controller
            - --driver-name={{ $driver }}
            - --metrics-addr=0.0.0.0:9002
            {{- range .Values.csi.allow }}
            - --allow={{ . }}
            {{- end }}
          env:
            - {name: BIXI_CREDENTIALS, value: /key/credentials}
            {{- include "bixi.access" . | nindent 12 }}
          ports:
            - {name: metrics, containerPort: 9002}
          readinessProbe:
            httpGet: {path: /metrics, port: metrics}
          livenessProbe:
            httpGet: {path: /metrics, port: metrics}
            timeoutSeconds: 10
            periodSeconds: 20
          resources: {{ $.Values.csi.resources | default dict | toJson }}
          securityContext: {allowPrivilegeEscalation: false, readOnlyRootFilesystem: true, capabilities: {drop: [ALL]}}
          volumeMounts:
            - {name: socket, mountPath: /csi}
            - {name: key, mountPath: /key, readOnly: true}
        {{- range list "provisioner" "attacher" "resizer" "snapshotter" }}
        - name: {{ . }}
          image: {{ include "bixi.csi.registry" $ }}/{{ index $.Values.csi.sidecars . }}
          args:
            - --csi-address=/csi/csi.sock
            - --leader-election
            - --timeout=90s
            {{- if eq . "provisioner" }}
            - --extra-create-metadata
            {{- end }}
            {{- if and $.Values.csi.attributesClasses (has . (list "provisioner" "resizer")) }}
            - --feature-gates=VolumeAttributesClass=true
            {{- end }}
            {{- if and $.Values.csi.groupSnapshots (eq . "snapshotter") }}
            - --feature-gates=CSIVolumeGroupSnapshot=true
            {{- end }}
          resources: {{ $.Values.csi.sidecarResources | default dict | toJson }}
          securityContext: {allowPrivilegeEscalation: false, readOnlyRootFilesystem: true, capabilities: {drop: [ALL]}}
          volumeMounts:
            - {name: socket, mountPath: /csi}
        {{- end }}
      volumes:
        - {name: socket, emptyDir: {}}
        {{- include "bixi.csi.key" (dict "secret" (include "bixi.csi.controllerSecret" .) "top" .) | nindent 8 }}
{{- end }}
