# Written by deploy/helm/render.sh from the chart.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: bixi
spec:
  podSelector:
    matchLabels: {app.kubernetes.io/name: bixi}
  policyTypes: [Ingress]
  ingress:
    - ports: [{port: 9000}, {port: 9001}]
    - ports: [{port: 7100}]
      from:
        - podSelector:
            matchLabels: {app.kubernetes.io/name: bixi}
    # A policy can name the machines only by their addresses. Each export admits only those of one machine in any case.
    - ports: [{port: 4420}, {port: 2049}]
