{{/* The labels of every object, which also select the pods of all shards. They must never change. */}}
{{- define "defib.labels" -}}
app.kubernetes.io/name: defib
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end }}

{{/* The defib.yaml of `shard`. `root` is the top-level context. */}}
{{- define "defib.config" -}}
{{- $config := dict "metrics-listen" (printf "%s:9871" .root.Values.metricsAddress) }}
{{- range $source := list .root.Values.config .shard.config }}
  {{- range $key, $value := $source }}
    {{- $_ := set $config $key $value }}
  {{- end }}
{{- end }}
{{- $clusters := list }}
{{- range $cluster := .shard.clusters }}
  {{- if has $cluster.name $.root.Values.moving }}
    {{- $cluster = omit $cluster "arm" "arm-unproven" }}
    {{- /* The comment changes the checksum, so the end of a move restarts the shard, which applies the import. */}}
    {{- printf "# %s is being moved, so no playbook is allowed there.\n" $cluster.name }}
  {{- end }}
  {{- /* Helm reads an unquoted `off` as false. */}}
  {{- if eq (toString (get $cluster "etcd-metrics")) "false" }}
    {{- $cluster = set (omit $cluster "etcd-metrics") "etcd-metrics" "off" }}
  {{- end }}
  {{- $clusters = append $clusters $cluster }}
{{- end }}
{{- toYaml (set $config "clusters" $clusters) }}
{{- end }}
