apiVersion: v2
name: defib
description: Monitors and repairs Kubernetes control planes from a management cluster
type: application
version: 0.1.0
# ReadWriteOncePod volumes are stable since Kubernetes 1.29.
kubeVersion: ">=1.29.0-0"
