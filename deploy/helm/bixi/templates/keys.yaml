{{- define "bixi.keys.pod" -}}
serviceAccountName: {{ include "bixi.name" . }}-keys
restartPolicy: Never
enableServiceLinks: false
{{ include "bixi.pullSecrets" . }}
securityContext: {runAsNonRoot: true, runAsUser: 10001, seccompProfile: {type: RuntimeDefault}}
containers:
  - name: bixi
    image: {{ include "bixi.image" . }}
    args:
      - csi
      - keys
      - --root-secret={{ include "bixi.rootSecret" . }}
      - --credentials=/scratch/credentials
      {{- if .Values.csi.enabled }}
      - --controller-secret={{ include "bixi.csi.controllerSecret" . }}
      - --node-secret={{ include "bixi.csi.nodeSecret" . }}
      - --account={{ .Values.keys.account | default "kubernetes" }}
      {{- end }}
    env:
      {{- include "bixi.access" . | nindent 6 }}
    resources: {{ .Values.csi.resources | default dict | toJson }}
    securityContext: {allowPrivilegeEscalation: false, readOnlyRootFilesystem: true, capabilities: {drop: [ALL]}}
    volumeMounts:
      - {name: scratch, mountPath: /scratch}
      - {name: key, mountPath: /key, readOnly: true}
volumes:
  - {name: scratch, emptyDir: {medium: Memory}}
  - {name: key, projected: {sources: [{{ include "bixi.authority" . }}]}}
{{- end }}

{{- if and .Values.cluster.enabled (.Values.keys).enabled }}
{{- $name := printf "%s-keys" (include "bixi.name" .) }}
# It makes the Secrets that do not exist, and changes none. It is no hook, since `helm install --wait` would wait for pods that need it.
apiVersion: batch/v1
kind: Job
metadata:
  # A job cannot be changed, so another specification gets another name.
  name: {{ $name }}-{{ include "bixi.keys.pod" . | sha256sum | trunc 8 }}
spec:
  backoffLimit: 20
  template:
    spec:
      {{- include "bixi.keys.pod" . | nindent 6 }}
---
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ $name }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ $name }}
rules:
  - {apiGroups: [""], resources: [secrets], verbs: [create]}
  - apiGroups: [""]
    resources: [secrets]
    resourceNames: [{{ include "bixi.rootSecret" . }}, {{ include "bixi.csi.controllerSecret" . }}, {{ include "bixi.csi.nodeSecret" . }}]
    verbs: [get]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ $name }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $name }}}
subjects:
  - {kind: ServiceAccount, name: {{ $name }}, namespace: {{ .Release.Namespace }}}
{{- end }}
