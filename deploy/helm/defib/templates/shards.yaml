{{- include "defib.validate" . }}
{{- range $shardName, $shard := .Values.shards }}
{{- $name := printf "%s-%s" $.Release.Name $shardName }}
{{- $labels := printf "%s\ndefib/shard: %q" (include "defib.labels" $) $shardName }}
{{- $config := include "defib.config" (dict "root" $ "shard" $shard) }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}
  namespace: {{ $.Release.Namespace | quote }}
  labels: {{- $labels | nindent 4 }}
data:
  defib.yaml: | {{- $config | nindent 4 }}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  namespace: {{ $.Release.Namespace | quote }}
  labels: {{- $labels | nindent 4 }}
spec:
  # Only one defib may monitor a cluster. A StatefulSet starts the new pod only after the old pod has terminated.
  replicas: 1
  # With OrderedReady, a pod that crashes on an invalid configuration would block the upgrade that corrects it.
  podManagementPolicy: Parallel
  serviceName: {{ $.Release.Name | quote }}
  selector:
    matchLabels: {{- $labels | nindent 6 }}
  template:
    metadata:
      labels: {{- $labels | nindent 8 }}
      annotations:
        checksum/config: {{ sha256sum $config | quote }}
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      # The pause container then reaps the ssh processes that a connection through a jump host leaves behind.
      shareProcessNamespace: true
      # On shutdown, defib waits for any Talos service restart that it started to finish.
      terminationGracePeriodSeconds: 150
      securityContext:
        runAsNonRoot: true
        fsGroup: 65532
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: { type: RuntimeDefault }
      {{- range $key := list "imagePullSecrets" "priorityClassName" "nodeSelector" "tolerations" "affinity" }}
      {{- with get (ternary $shard $.Values (hasKey $shard $key)) $key }}
      {{ $key }}: {{ toJson . }}
      {{- end }}
      {{- end }}
      containers:
        - name: defib
          image: {{ $.Values.image | quote }}
          ports:
            - { name: metrics, containerPort: 9871 }
          # /readyz depends on the monitored clusters, so their state would block an upgrade.
          readinessProbe:
            httpGet: { path: /healthz, port: metrics }
            timeoutSeconds: 5
          # Restarts defib if it hangs for two minutes, as the systemd service does.
          livenessProbe:
            httpGet: { path: /healthz, port: metrics }
            timeoutSeconds: 5
            periodSeconds: 10
            failureThreshold: 12
          resources: {{ toJson ($shard.resources | default $.Values.resources) }}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: [ALL] }
          volumeMounts:
            - { name: configuration, mountPath: /etc/defib, readOnly: true }
            - { name: state, mountPath: /var/lib/defib }
      volumes:
        - name: configuration
          projected:
            defaultMode: 0440
            sources:
              {{- range concat ($.Values.secrets | default list) ($shard.secrets | default list) | uniq }}
              - secret: { name: {{ quote . }} }
              {{- end }}
              - configMap: { name: {{ $name }} }
  volumeClaimTemplates:
    - metadata:
        name: state
      spec:
        accessModes: [ReadWriteOncePod]
        {{- with $.Values.storage.className }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources: { requests: { storage: {{ quote $.Values.storage.size }} } }
{{- end }}
