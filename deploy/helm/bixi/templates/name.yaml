# Upgrades read here what the objects of this release are called.
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "bixi.record" . }}
data:
  name: {{ include "bixi.name" . | quote }}
