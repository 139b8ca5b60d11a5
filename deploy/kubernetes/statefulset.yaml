# Three nodes with one disk each. docs/start/containers.md says how to make the image and the secret `bixi-root`.
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: bixi
spec:
  serviceName: bixi-nodes
  replicas: 3
  # The first start needs three pods at once, and after a stop of all pods none is ready until two run.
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
          image: bixi:0.18.0
          command:
            - sh
            - -ec
            - |
              node="--name $POD --internal-addr $POD.bixi-nodes:7100"
              token() {
                printf 'access_key=%s\nsecret_key=%s\n' "$BIXI_ROOT_ACCESS_KEY" "$BIXI_ROOT_SECRET_KEY" |
                  bixi cluster token --admin-addr bixi:9001 --credentials /dev/stdin --timeout 5
              }
              # A pod with an empty disk tells its name on port 7101.
              tell_empty() {
                exec perl -MIO::Socket::IP -e '
                  $SIG{PIPE} = "IGNORE";
                  $port = IO::Socket::IP->new(LocalHost => $ENV{POD_IP}, LocalPort => 7101, Listen => 8, ReuseAddr => 1) or die $@;
                  while ($asker = $port->accept) { print $asker $ENV{POD} unless -e "/data/node.json"; close $asker }'
              }
              # Silence proves nothing: a pod that is down, slow or not yet scheduled may have data.
              all_are_empty() {
                empty=
                for address in $(getent ahosts bixi-nodes | cut -d' ' -f1 | sort -u); do
                  name=$(timeout 5 bash -c 'cat </dev/tcp/$0/7101' "$address" 2>/dev/null) && [ "$name" ] || return 1
                  empty="$empty $name "
                done
                for name in bixi-1 bixi-2; do
                  case $empty in *" $name "*) ;; *) return 1 ;; esac
                done
              }
              until getent hosts "$POD.bixi-nodes"; do sleep 1; done
              if [ ! -e /data/node.json ]; then
                tell_empty &
                until [ -e /data/node.json ]; do
                  if issued=$(token); then
                    echo "$issued" | bixi cluster join - /data $node || sleep 2
                  elif [ "$POD" = bixi-0 ] && all_are_empty; then
                    bixi cluster init /data $node
                  else
                    echo "Waiting for a cluster to join. bixi-0 founds one only if three pods or more run and all are empty."
                    sleep 1
                  fi
                done
                kill $! && wait $! 2>/dev/null || true
              fi
              exec bixi server /data
          env:
            - name: POD
              valueFrom:
                fieldRef: {fieldPath: metadata.name}
            - name: POD_IP
              valueFrom:
                fieldRef: {fieldPath: status.podIP}
            - {name: BIXI_REDUNDANCY, value: "copies:3"}
          envFrom:
            - secretRef: {name: bixi-root}
          ports:
            - {name: s3, containerPort: 9000}
            - {name: admin, containerPort: 9001}
            - {name: internal, containerPort: 7100}
            - {name: founding, containerPort: 7101}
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
