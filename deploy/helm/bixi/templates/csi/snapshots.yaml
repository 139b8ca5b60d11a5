{{- if and .Values.csi.enabled .Values.csi.snapshots }}
apiVersion: snapshot.storage.k8s.io/v1
kind: VolumeSnapshotClass
metadata:
  name: {{ .Values.csi.storageClass.name }}
driver: {{ .Values.csi.driverName }}
deletionPolicy: Delete
{{- end }}
