# Deleting the namespace deletes the volumes with all data and backups.  This file is kept apart
# from the other manifests, so that "kubectl delete -f" on their folder keeps the volumes.
apiVersion: v1
kind: Namespace
metadata:
  name: ${namespace}
  labels:
    pod-security.kubernetes.io/enforce: restricted
