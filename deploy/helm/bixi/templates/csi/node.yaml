{{- if .Values.csi.enabled }}
{{- $name := include "bixi.name" . }}
{{- $driver := include "bixi.csi.driver" . }}
{{- $kubelet := .Values.csi.kubeletDirectory }}
apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: {{ $name }}-csi-node
  namespace: {{ .Release.Namespace }}
spec:
  selector:
    matchLabels: {app.kubernetes.io/name: {{ $name }}-csi-node}
  template:
    metadata:
      labels: {app.kubernetes.io/name: {{ $name }}-csi-node}
    spec:
      # The kernel's connections must not depend on this pod's network.
      hostNetwork: true
      dnsPolicy: ClusterFirstWithHostNet
      automountServiceAccountToken: false
      enableServiceLinks: false
      {{- include "bixi.pullSecrets" . | nindent 6 }}
      priorityClassName: {{ .Values.csi.nodePriorityClassName | default "system-node-critical" }}
      nodeSelector: {kubernetes.io/os: linux}
      tolerations:
        - operator: Exists
      securityContext: {runAsUser: 0}
      containers:
        - name: bixi
          image: {{ include "bixi.image" . }}
          args: [csi, node, --driver-name={{ $driver }}, --from-interfaces]
          env:
            - name: BIXI_CSI_NODE
              valueFrom:
                fieldRef: {fieldPath: spec.nodeName}
            - name: BIXI_CSI_FROM
              valueFrom:
                fieldRef: {fieldPath: status.hostIP}
            - {name: BIXI_CREDENTIALS, value: /key/credentials}
            {{- include "bixi.access" . | nindent 12 }}
          # A port would be one of the machine, which two releases cannot share.
          readinessProbe:
            exec: {command: [test, -S, /csi/csi.sock]}
            timeoutSeconds: 10
          livenessProbe:
            exec: {command: [test, -S, /csi/csi.sock]}
            timeoutSeconds: 10
            periodSeconds: 60
          resources: {{ $.Values.csi.resources | default dict | toJson }}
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
            - --kubelet-registration-path={{ $kubelet }}/plugins/{{ $driver }}/csi.sock
          resources: {{ $.Values.csi.sidecarResources | default dict | toJson }}
          # With SELinux, only a privileged container reaches the socket of another one.
          securityContext: {privileged: true}
          volumeMounts:
            - {name: socket, mountPath: /csi}
            - {name: registry, mountPath: /registration}
      volumes:
        - {name: socket, hostPath: {path: {{ $kubelet }}/plugins/{{ $driver }}, type: DirectoryOrCreate}}
        - {name: registry, hostPath: {path: {{ $kubelet }}/plugins_registry, type: Directory}}
        - {name: kubelet, hostPath: {path: {{ $kubelet }}, type: Directory}}
        - {name: devices, hostPath: {path: /dev, type: Directory}}
        - {name: sysfs, hostPath: {path: /sys, type: Directory}}
        - {name: modules, hostPath: {path: /lib/modules}}
        {{- include "bixi.csi.key" (dict "secret" (include "bixi.csi.nodeSecret" .) "top" .) | nindent 8 }}
{{- end }}
