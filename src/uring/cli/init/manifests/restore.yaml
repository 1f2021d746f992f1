# Only for restoring a backup, while no node runs: a pod that mounts the data and the backups of
# node 1.  The StatefulSet creates both volumes, so "kubectl delete -f" on this file keeps them.
apiVersion: v1
kind: Pod
metadata:
  name: uring-restore
  namespace: ${namespace}
spec:
  restartPolicy: Never
  automountServiceAccountToken: false
  enableServiceLinks: false
  terminationGracePeriodSeconds: 1
  securityContext:
    runAsNonRoot: true
    runAsUser: 10001
    runAsGroup: 10001
    fsGroup: 10001
    fsGroupChangePolicy: OnRootMismatch
    seccompProfile:
      type: RuntimeDefault
  containers:
    - name: uring
      image: ${image}
      command: [sleep, "86400"]
      securityContext:
        allowPrivilegeEscalation: false
        readOnlyRootFilesystem: true
        capabilities:
          drop: [ALL]
      volumeMounts:
        - name: data
          mountPath: /data
        - name: backups
          mountPath: /backups
  volumes:
    - name: data
      persistentVolumeClaim:
        claimName: data-uring-1
    - name: backups
      persistentVolumeClaim:
        claimName: backups-uring-1
