apiVersion: v2
name: bixi
description: A Bixi cluster, and the CSI driver for its volumes
version: 0.48.0
appVersion: 0.48.0
kubeVersion: ">=1.26.0-0"
