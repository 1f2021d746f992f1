# Deleting the namespace deletes the volumes with all data and backups.  Move this file out of its
# folder after the first "kubectl apply", so that "kubectl delete -f" on the folder keeps them.
apiVersion: v1
kind: Namespace
metadata:
  name: ${namespace}
  labels:
    pod-security.kubernetes.io/enforce: restricted
