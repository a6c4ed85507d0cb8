# A pod with one stopped node's volume, for the offline commands of quorate-admin. The README has the steps.
apiVersion: v1
kind: Pod
metadata:
  # It lacks the label `app: kv`, so that the seed does not list it.
  name: kv-0-maintenance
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
      env:
        - { name: QUORATE_SERVICE, value: kv }
      volumeMounts:
        - { name: data, mountPath: /data }
  volumes:
    - name: data
      persistentVolumeClaim: { claimName: data-kv-0 }
