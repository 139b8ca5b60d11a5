{{- if and .Values.csi.enabled .Values.csi.snapshots }}
{{- $driver := include "bixi.csi.driver" . }}
apiVersion: snapshot.storage.k8s.io/v1
kind: VolumeSnapshotClass
metadata:
  name: {{ include "bixi.csi.class" . }}
driver: {{ $driver }}
deletionPolicy: Delete
{{- if .Values.csi.groupSnapshots }}
---
apiVersion: groupsnapshot.storage.k8s.io/v1beta1
kind: VolumeGroupSnapshotClass
metadata:
  name: {{ include "bixi.csi.class" . }}
driver: {{ $driver }}
deletionPolicy: Delete
{{- end }}
{{- end }}
