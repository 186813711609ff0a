{{- $labels := include "defib.labels" . | fromYaml }}
{{- if .Values.serviceMonitor.enabled }}
---
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ .Release.Name | quote }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{ toJson (merge dict $labels (.Values.serviceMonitor.labels | default dict)) }}
spec:
  selector:
    matchLabels: {{ toJson $labels }}
  endpoints:
    - port: metrics
      interval: {{ .Values.serviceMonitor.interval }}
      relabelings:
        # By default, `instance` is the pod's IP address. Every restart would then look like a defib that is gone.
        - { action: replace, sourceLabels: [__meta_kubernetes_pod_name], targetLabel: instance }
{{- end }}
{{- if .Values.prometheusRule.enabled }}
{{- $expected := list }}
{{- range $shardName, $_ := .Values.shards }}
  {{- $target := dict "namespace" $.Release.Namespace "instance" (printf "%s-%s-0" $.Release.Name $shardName) }}
  {{- $expected = append $expected (dict "record" "defib:expected_instance" "expr" "vector(1)" "labels" $target) }}
{{- end }}
{{- $groups := (.Files.Get "files/defib.rules.yaml" | fromYaml).groups | required "files/defib.rules.yaml is missing; it is a symbolic link into deploy/prometheus" }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ .Release.Name | quote }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{ toJson (merge dict $labels (.Values.prometheusRule.labels | default dict)) }}
spec:
  groups: {{- prepend $groups (dict "name" "defib-shards" "rules" $expected) | toYaml | nindent 4 }}
{{- end }}
{{- if .Values.grafanaDashboard.enabled }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ .Release.Name }}.grafana
  namespace: {{ .Release.Namespace | quote }}
  labels: {{ toJson (merge dict $labels (.Values.grafanaDashboard.labels | default dict)) }}
data:
  defib.json: {{ .Files.Get "files/defib.json" | quote }}
{{- end }}
