apiVersion: v1
kind: Namespace
metadata:
  name: notifyq
  labels:
    pod-security.kubernetes.io/enforce: restricted
