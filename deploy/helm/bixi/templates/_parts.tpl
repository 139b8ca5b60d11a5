{{- define "bixi.image" -}}
{{ .Values.image.repository }}:{{ .Values.image.tag | default .Chart.AppVersion }}
{{- end }}

{{- define "bixi.csi.registry" -}}
{{ required "set csi.sidecarRegistry to the Kubernetes project's image registry or your mirror of it" .Values.csi.sidecarRegistry }}
{{- end }}

{{/* How a container of the driver reaches the admin API. */}}
{{- define "bixi.csi.access" -}}
- {name: BIXI_ADMIN_ADDR, value: {{ .Values.csi.adminAddress | default (printf "bixi.%s.svc:9001" .Release.Namespace) | quote }}}
- {name: BIXI_CREDENTIALS, value: /key/credentials}
{{- if .Values.csi.authorityConfigMap }}
- {name: BIXI_CA_FILE, value: /key/ca.crt}
{{- end }}
{{- end }}

{{/* The volume /key of those containers. It takes the secret's name and the values of `csi`. */}}
{{- define "bixi.csi.key" -}}
- name: key
  projected:
    sources:
      - secret: {name: {{ .secret }}}
      {{- with .csi.authorityConfigMap }}
      - configMap: {name: {{ . }}}
      {{- end }}
{{- end }}
