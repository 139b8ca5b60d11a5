{{- if .Values.csi.enabled }}
{{- $driver := include "bixi.csi.driver" . }}
apiVersion: storage.k8s.io/v1
kind: CSIDriver
metadata:
  name: {{ $driver }}
spec:
  attachRequired: true
  fsGroupPolicy: File
---
apiVersion: storage.k8s.io/v1
kind: StorageClass
metadata:
  name: {{ include "bixi.csi.class" . }}
provisioner: {{ $driver }}
allowVolumeExpansion: true
# Deleted files give their space back.
mountOptions: [discard]
parameters:
  {{- range $name, $value := .Values.csi.storageClass.parameters }}
  {{ $name }}: {{ quote $value }}
  {{- end }}
---
apiVersion: storage.k8s.io/v1
kind: StorageClass
metadata:
  name: {{ (.Values.csi.filesClass).name | default (printf "%s-files" (include "bixi.name" .)) }}
provisioner: {{ $driver }}
allowVolumeExpansion: true
parameters:
  type: files
  {{- range $name, $value := (.Values.csi.filesClass).parameters }}
  {{ $name }}: {{ quote $value }}
  {{- end }}
{{- end }}
