{{- if .Values.csi.enabled }}
apiVersion: storage.k8s.io/v1
kind: CSIDriver
metadata:
  name: {{ .Values.csi.driverName }}
spec:
  attachRequired: true
  fsGroupPolicy: File
---
apiVersion: storage.k8s.io/v1
kind: StorageClass
metadata:
  name: {{ .Values.csi.storageClass.name }}
provisioner: {{ .Values.csi.driverName }}
allowVolumeExpansion: true
# Deleted files give their space back.
mountOptions: [discard]
parameters:
  {{- range $name, $value := .Values.csi.storageClass.parameters }}
  {{ $name }}: {{ quote $value }}
  {{- end }}
{{- end }}
