# Three nodes with one disk each. docs/containers.md says how to make the image and the secret `bixi-root`.
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: bixi
spec:
  serviceName: bixi-nodes
  replicas: 3
  # After a stop of all pods, none is ready until two run.
  podManagementPolicy: Parallel
  minReadySeconds: 30
  selector:
    matchLabels: {app.kubernetes.io/name: bixi}
  template:
    metadata:
      labels: {app.kubernetes.io/name: bixi}
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      terminationGracePeriodSeconds: 50
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        fsGroup: 10001
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: {app.kubernetes.io/name: bixi}
      containers:
        - name: bixi
          image: bixi:0.1.0
          command:
            - sh
            - -ec
            - |
              node="--name $POD --internal-addr $POD.bixi-nodes:9100"
              token() {
                printf 'access_key=%s\nsecret_key=%s\n' "$BIXI_ROOT_ACCESS_KEY" "$BIXI_ROOT_SECRET_KEY" |
                  bixi cluster token --admin-addr bixi:9001 --credentials /dev/stdin --timeout 5
              }
              until getent hosts "$POD.bixi-nodes"; do sleep 1; done
              # A pod with an empty disk joins. The first pod founds the cluster if no other pod serves one.
              until [ -e /data/node.json ]; do
                if issued=$(token); then
                  echo "$issued" | bixi cluster join - /data $node || sleep 2
                elif [ $? != 5 ] && [ "$POD" = bixi-0 ]; then
                  bixi cluster init /data $node
                else
                  sleep 1
                fi
              done
              exec bixi server /data
          env:
            - name: POD
              valueFrom:
                fieldRef: {fieldPath: metadata.name}
            - {name: BIXI_REDUNDANCY, value: "copies:3"}
          envFrom:
            - secretRef: {name: bixi-root}
          ports:
            - {name: s3, containerPort: 9000}
            - {name: admin, containerPort: 9001}
            - {name: internal, containerPort: 9100}
          readinessProbe:
            httpGet: {path: /health/ready, port: admin}
            periodSeconds: 2
          lifecycle:
            # Time for the Service to stop sending new connections.
            preStop:
              exec: {command: [sleep, "5"]}
          resources:
            requests: {cpu: 500m, memory: 1Gi}
            limits: {memory: 2Gi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /data}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 100Gi}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: bixi
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app.kubernetes.io/name: bixi}
