{{- if .Values.csi.enabled }}
{{- $kubelet := .Values.csi.kubeletDirectory }}
apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: bixi-csi-node
  namespace: {{ .Release.Namespace }}
spec:
  selector:
    matchLabels: {app.kubernetes.io/name: bixi-csi-node}
  template:
    metadata:
      labels: {app.kubernetes.io/name: bixi-csi-node}
    spec:
      # The kernel's connections must not depend on this pod's network.
      hostNetwork: true
      dnsPolicy: ClusterFirstWithHostNet
      automountServiceAccountToken: false
      enableServiceLinks: false
      priorityClassName: system-node-critical
      nodeSelector: {kubernetes.io/os: linux}
      tolerations:
        - operator: Exists
      securityContext: {runAsUser: 0}
      containers:
        - name: bixi
          image: {{ include "bixi.image" . }}
          args: [csi, node, --driver-name={{ .Values.csi.driverName }}]
          env:
            - name: BIXI_CSI_NODE
              valueFrom:
                fieldRef: {fieldPath: spec.nodeName}
            - name: BIXI_CSI_FROM
              valueFrom:
                fieldRef: {fieldPath: status.hostIP}
            {{- include "bixi.csi.access" . | nindent 12 }}
          securityContext: {privileged: true}
          volumeMounts:
            - {name: socket, mountPath: /csi}
            - {name: key, mountPath: /key, readOnly: true}
            - {name: kubelet, mountPath: {{ $kubelet }}, mountPropagation: Bidirectional}
            - {name: devices, mountPath: /dev}
            - {name: sysfs, mountPath: /sys}
            - {name: modules, mountPath: /lib/modules, readOnly: true}
        - name: registrar
          image: {{ include "bixi.csi.registry" . }}/{{ .Values.csi.sidecars.registrar }}
          args:
            - --csi-address=/csi/csi.sock
            - --kubelet-registration-path={{ $kubelet }}/plugins/{{ .Values.csi.driverName }}/csi.sock
          # With SELinux, only a privileged container reaches the socket of another one.
          securityContext: {privileged: true}
          volumeMounts:
            - {name: socket, mountPath: /csi}
            - {name: registry, mountPath: /registration}
      volumes:
        - {name: socket, hostPath: {path: {{ $kubelet }}/plugins/{{ .Values.csi.driverName }}, type: DirectoryOrCreate}}
        - {name: registry, hostPath: {path: {{ $kubelet }}/plugins_registry, type: Directory}}
        - {name: kubelet, hostPath: {path: {{ $kubelet }}, type: Directory}}
        - {name: devices, hostPath: {path: /dev, type: Directory}}
        - {name: sysfs, hostPath: {path: /sys, type: Directory}}
        - {name: modules, hostPath: {path: /lib/modules}}
        {{- include "bixi.csi.key" (dict "secret" .Values.csi.nodeSecret "csi" .Values.csi) | nindent 8 }}
{{- end }}
