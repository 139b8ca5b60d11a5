# Written by deploy/helm/render.sh from the chart.
apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: bixi-csi-node
  namespace: kube-system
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
      imagePullSecrets: []
      priorityClassName: system-node-critical
      nodeSelector: {kubernetes.io/os: linux}
      tolerations:
        - operator: Exists
      securityContext: {runAsUser: 0}
      containers:
        - name: bixi
          image: bixi:0.48.0
          args: [csi, node, --driver-name=csi.bixi, --from-interfaces]
          env:
            - name: BIXI_CSI_NODE
              valueFrom:
                fieldRef: {fieldPath: spec.nodeName}
            - name: BIXI_CSI_FROM
              valueFrom:
                fieldRef: {fieldPath: status.hostIP}
            - {name: BIXI_CREDENTIALS, value: /key/credentials}
            - {name: BIXI_ADMIN_ADDR, value: "bixi.default.svc:9001"}
          # A port would be one of the machine, which two releases cannot share.
          readinessProbe:
            exec: {command: [test, -S, /csi/csi.sock]}
            timeoutSeconds: 10
          livenessProbe:
            exec: {command: [test, -S, /csi/csi.sock]}
            timeoutSeconds: 10
            periodSeconds: 60
          resources: {"requests":{"cpu":"10m","memory":"64Mi"}}
          securityContext: {privileged: true}
          volumeMounts:
            - {name: socket, mountPath: /csi}
            - {name: key, mountPath: /key, readOnly: true}
            - {name: kubelet, mountPath: /var/lib/kubelet, mountPropagation: Bidirectional}
            - {name: devices, mountPath: /dev}
            - {name: sysfs, mountPath: /sys}
            - {name: modules, mountPath: /lib/modules, readOnly: true}
        - name: registrar
          image: REGISTRY/sig-storage/csi-node-driver-registrar:v2.13.0
          args:
            - --csi-address=/csi/csi.sock
            - --kubelet-registration-path=/var/lib/kubelet/plugins/csi.bixi/csi.sock
          resources: {"requests":{"cpu":"10m","memory":"32Mi"}}
          # With SELinux, only a privileged container reaches the socket of another one.
          securityContext: {privileged: true}
          volumeMounts:
            - {name: socket, mountPath: /csi}
            - {name: registry, mountPath: /registration}
      volumes:
        - {name: socket, hostPath: {path: /var/lib/kubelet/plugins/csi.bixi, type: DirectoryOrCreate}}
        - {name: registry, hostPath: {path: /var/lib/kubelet/plugins_registry, type: Directory}}
        - {name: kubelet, hostPath: {path: /var/lib/kubelet, type: Directory}}
        - {name: devices, hostPath: {path: /dev, type: Directory}}
        - {name: sysfs, hostPath: {path: /sys, type: Directory}}
        - {name: modules, hostPath: {path: /lib/modules}}
        - name: key
          projected:
            sources:
              - secret: {name: bixi-csi-node}
