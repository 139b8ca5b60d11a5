{{/*
The name with which those of all objects begin. It must never change, since the claims of the pods are named after it.
Former charts called everything `bixi`, and left no ConfigMap that says so. Claims that such a release has left behind are used again.
*/}}
{{- define "bixi.name" -}}
{{- $namespace := .Release.Namespace -}}
{{- $own := printf "%s-bixi" .Release.Name | replace "." "-" -}}
{{- if or (gt (len $own) 40) (not (regexMatch "^[a-z]" $own)) }}{{ $own = printf "bixi-%s" (sha256sum .Release.Name | trunc 10) }}{{ end -}}
{{- $recorded := dig "data" "name" "" (lookup "v1" "ConfigMap" $namespace (include "bixi.record" .)) -}}
{{- $hasOwnClaims := lookup "v1" "PersistentVolumeClaim" $namespace (printf "data-%s-0" $own) -}}
{{- $hasOrphans := and (lookup "v1" "PersistentVolumeClaim" $namespace "data-bixi-0") (not (lookup "apps/v1" "StatefulSet" $namespace "bixi")) -}}
{{- if and $recorded .Values.name (ne $recorded (toString .Values.name)) -}}
{{ fail (printf "this release is named %s; under another name its pods would start with empty disks" $recorded) }}
{{- else if or $recorded .Values.name -}}
{{ $recorded | default .Values.name }}
{{- else if and (not $hasOwnClaims) (or (eq .Release.Name "bixi") .Release.IsUpgrade $hasOrphans) -}}
bixi
{{- else -}}
{{ $own }}
{{- end -}}
{{- end }}

{{- define "bixi.record" -}}
{{ .Release.Name }}-bixi-name
{{- end }}

{{- define "bixi.image" -}}
{{ .Values.image.repository }}:{{ .Values.image.tag | default .Chart.AppVersion }}
{{- end }}

{{/* A line of every pod's specification. */}}
{{- define "bixi.pullSecrets" -}}
imagePullSecrets: [{{ range $index, $one := .Values.imagePullSecrets }}{{ if $index }}, {{ end }}{{ kindIs "string" $one | ternary (dict "name" $one) $one | toJson }}{{ end }}]
{{- end }}

{{- define "bixi.rootSecret" -}}
{{ .Values.cluster.rootSecret | default (printf "%s-root" (include "bixi.name" .)) }}
{{- end }}

{{- define "bixi.adminAddress" -}}
{{ if .Values.cluster.tlsSecret }}https://{{ end }}{{ include "bixi.name" . }}.{{ .Release.Namespace }}.svc:9001
{{- end }}

{{- define "bixi.csi.driver" -}}
{{ .Values.csi.driverName | default (printf "csi.%s" (include "bixi.name" .)) }}
{{- end }}

{{- define "bixi.csi.class" -}}
{{ .Values.csi.storageClass.name | default (printf "%s-block" (include "bixi.name" .)) }}
{{- end }}

{{- define "bixi.csi.controllerSecret" -}}
{{ .Values.csi.controllerSecret | default (printf "%s-csi-controller" (include "bixi.name" .)) }}
{{- end }}

{{- define "bixi.csi.nodeSecret" -}}
{{ .Values.csi.nodeSecret | default (printf "%s-csi-node" (include "bixi.name" .)) }}
{{- end }}

{{- define "bixi.csi.registry" -}}
{{ required "set csi.sidecarRegistry to the Kubernetes project's image registry or your mirror of it" .Values.csi.sidecarRegistry }}
{{- end }}

{{/* How a container of the driver or of the job reaches the admin API. */}}
{{- define "bixi.access" -}}
- {name: BIXI_ADMIN_ADDR, value: {{ .Values.csi.adminAddress | default (include "bixi.adminAddress" .) | quote }}}
{{- if include "bixi.authority" . }}
- {name: BIXI_CA_FILE, value: /key/ca.crt}
{{- end }}
{{- end }}

{{/* The source of /key/ca.crt, if there is one. It leaves out the server's private key. */}}
{{- define "bixi.authority" -}}
{{- if .Values.csi.authorityConfigMap -}}
{configMap: {name: {{ .Values.csi.authorityConfigMap }}}}
{{- else if .Values.cluster.tlsSecret -}}
{secret: {name: {{ .Values.cluster.tlsSecret }}, items: [{key: ca.crt, path: ca.crt}]}}
{{- end -}}
{{- end }}

{{/* The volume /key of the driver's containers. It takes the secret's name, and the chart's context as `top`. */}}
{{- define "bixi.csi.key" -}}
- name: key
  projected:
    sources:
      - secret: {name: {{ .secret }}}
      {{- with include "bixi.authority" .top }}
      - {{ . }}
      {{- end }}
{{- end }}
