# Runs defib in a management cluster. Never run it in a cluster that it monitors. See docs/installation.md for how to
# load the image and the configuration.
apiVersion: v1
kind: PersistentVolumeClaim
metadata: { name: defib }
spec:
  accessModes: [ReadWriteOnce]
  resources: { requests: { storage: 2Gi } }
---
apiVersion: apps/v1
kind: Deployment
metadata: { name: defib }
spec:
  # Only one defib may monitor a cluster, so the old pod must terminate before the new pod starts.
  replicas: 1
  strategy: { type: Recreate }
  selector: { matchLabels: { app: defib } }
  template:
    metadata: { labels: { app: defib } }
    spec:
      automountServiceAccountToken: false
      # The pause container then reaps the ssh processes that a connection through a jump host leaves behind.
      shareProcessNamespace: true
      # On shutdown, defib waits for any Talos service restart that it started to finish.
      terminationGracePeriodSeconds: 150
      securityContext:
        runAsNonRoot: true
        fsGroup: 65532
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: { type: RuntimeDefault }
      containers:
        - name: defib
          image: REGISTRY/defib:TAG
          resources: { requests: { cpu: 50m, memory: 64Mi }, limits: { memory: 512Mi } }
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: [ALL] }
          volumeMounts:
            - { name: configuration, mountPath: /etc/defib, readOnly: true }
            - { name: state, mountPath: /var/lib/defib }
      volumes:
        - name: configuration
          secret: { secretName: defib, defaultMode: 0440 }
        - name: state
          persistentVolumeClaim: { claimName: defib }
