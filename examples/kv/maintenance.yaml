# A pod with one stopped node's volume, for the offline commands of quorate-admin. The README has the steps.
apiVersion: v1
kind: Pod
metadata:
  name: kv-0-maintenance
  # With the nodes' label, the seed would list this pod.
  labels: { app: kv-maintenance }
spec:
  automountServiceAccountToken: false
  enableServiceLinks: false
  restartPolicy: Never
  terminationGracePeriodSeconds: 1
  # The same user as the node, which must be able to write the restored files.
  securityContext:
    runAsNonRoot: true
    runAsUser: 1000
    runAsGroup: 1000
    fsGroup: 1000
    fsGroupChangePolicy: OnRootMismatch
    seccompProfile: { type: RuntimeDefault }
  containers:
    - name: maintenance
      image: kv-node:1.0
      command: [sleep, infinity]
      securityContext:
        allowPrivilegeEscalation: false
        readOnlyRootFilesystem: true
        capabilities: { drop: [ALL] }
      volumeMounts:
        - { name: data, mountPath: /data }
        - { name: backups, mountPath: /backups }
        # `quorate-admin verify` checks some files in a temporary copy.
        - { name: temporary, mountPath: /tmp }
  volumes:
    - name: data
      persistentVolumeClaim: { claimName: data-kv-0 }
    - name: backups
      persistentVolumeClaim: { claimName: kv-backups }
    - name: temporary
      emptyDir: {}
