#!/usr/bin/env bash
# Writes the plain manifests from the chart, into deploy/kubernetes or the given directory. The cluster goes into any namespace. The
# driver needs privileged pods, so it goes into kube-system, and looks for the cluster in `default`.
set -euo pipefail
here=$(dirname "$0")
target=${1:-$here/../kubernetes}
mkdir -p "$target/csi"
for file in services.yaml statefulset.yaml network-policy.yaml csi/{driver,rights,controller,node}.yaml; do
  {
    echo "# Written by deploy/helm/render.sh from the chart."
    helm template bixi "$here/bixi" --namespace kube-system --show-only "templates/$file" \
      --set csi.adminAddress=bixi.default.svc:9001 --set csi.sidecarRegistry=REGISTRY |
      sed -e 1d -e '/^# Source: /d' -e '/^$/d'
  } >"$target/$file"
done
