# uring init writes this file again whenever it changes the nodes' folders.  Keep it secret.
apiVersion: v1
kind: Secret
metadata:
  name: uring-nodes
  namespace: ${namespace}
data:
${files}
---
# For your applications.
apiVersion: v1
kind: ConfigMap
metadata:
  name: uring-ca
  namespace: ${namespace}
data:
  ca.pem: |
${authority}
