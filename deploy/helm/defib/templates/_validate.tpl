{{/* An IP address in one spelling, so that equal addresses compare equal. */}}
{{- define "defib.canonicalAddress" -}}
{{- if not (contains ":" .) }}
  {{- . }}
{{- else }}
  {{- $address := lower . }}
  {{- with regexFind "[0-9]+(\\.[0-9]+){3}$" $address }}
    {{- $octets := splitList "." . }}
    {{- $high := add (mul (atoi (index $octets 0)) 256) (atoi (index $octets 1)) }}
    {{- $low := add (mul (atoi (index $octets 2)) 256) (atoi (index $octets 3)) }}
    {{- $address = printf "%s%x:%x" (trimSuffix . $address) $high $low }}
  {{- end }}
  {{- $omitted := int (max 0 (sub 8 (len (compact (splitList ":" $address))))) }}
  {{- $groups := list }}
  {{- range compact (splitList ":" (replace "::" (printf ":%s" (repeat $omitted "0:")) $address)) }}
    {{- $groups = append $groups (int (printf "0x%s" .)) }}
  {{- end }}
  {{- if and (eq (len $groups) 8) (eq (join ":" (slice $groups 0 (min 6 (len $groups)))) "0:0:0:0:0:65535") }}
    {{- /* An IPv4-mapped address. */}}
    {{- $high := index $groups 6 }}
    {{- $low := index $groups 7 }}
    {{- printf "%d.%d.%d.%d" (div $high 256) (mod $high 256) (div $low 256) (mod $low 256) }}
  {{- else }}
    {{- join ":" $groups }}
  {{- end }}
{{- end }}
{{- end }}

{{/* Fails unless every cluster and every node belongs to one shard. Shards do not coordinate their repairs. */}}
{{- define "defib.validate" -}}
{{- $shardByCluster := dict }}
{{- $clusterByAddress := dict }}
{{- range $shardName, $shard := .Values.shards }}
  {{- /* Kubernetes appends 11 characters to the name of a StatefulSet, and uses the result as a label value. */}}
  {{- if gt (len (printf "%s-%s" $.Release.Name $shardName)) 52 }}
    {{- fail (printf "the name %s-%s is longer than 52 characters; shorten the name of the release or the shard" $.Release.Name $shardName) }}
  {{- end }}
  {{- range $cluster := $shard.clusters }}
    {{- with get $shardByCluster $cluster.name }}
      {{- fail (printf "cluster %s is in shard %s and again in shard %s; list each cluster once" $cluster.name . $shardName) }}
    {{- end }}
    {{- $_ := set $shardByCluster $cluster.name $shardName }}
    {{- range $node := $cluster.nodes }}
      {{- $address := include "defib.canonicalAddress" $node.address }}
      {{- $owner := get $clusterByAddress $address | default $cluster.name }}
      {{- if ne (get $shardByCluster $owner) $shardName }}
        {{- fail (printf "node address %s is in shard %s (cluster %s) and in shard %s (cluster %s); an address may be in only one shard" $node.address (get $shardByCluster $owner) $owner $shardName $cluster.name) }}
      {{- end }}
      {{- $_ := set $clusterByAddress $address $owner }}
    {{- end }}
  {{- end }}
{{- end }}
{{- range .Values.moving }}
  {{- if not (hasKey $shardByCluster .) }}
    {{- fail (printf "`moving` lists cluster %s, which is in no shard" .) }}
  {{- end }}
{{- end }}
{{- include "defib.validateMoves" (dict "root" . "shardByCluster" $shardByCluster "clusterByAddress" $clusterByAddress) }}
{{- end }}

{{/*
Fails if a cluster changes its shard while either shard may repair it: the pods of two shards restart independently, and
the new shard lacks the cluster's pauses and limits. Checks nothing without an API server, as in `helm template`.
*/}}
{{- define "defib.validateMoves" -}}
{{- range $configMap := (lookup "v1" "ConfigMap" .root.Release.Namespace "").items }}
  {{- $labels := $configMap.metadata.labels | default dict }}
  {{- $oldShard := get $labels "defib/shard" }}
  {{- if and $oldShard (eq (get $labels "app.kubernetes.io/instance") $.root.Release.Name) }}
    {{- range $old := (fromYaml (get $configMap.data "defib.yaml")).clusters }}
      {{- $names := list $old.name }}
      {{- range $old.nodes }}
        {{- $names = append $names (get $.clusterByAddress (include "defib.canonicalAddress" .address)) }}
      {{- end }}
      {{- range $name := $names }}
        {{- $newShard := get $.shardByCluster $name | default $oldShard }}
        {{- if and (ne $newShard $oldShard) (or $old.arm (get $old "arm-unproven") (not (has $name $.root.Values.moving))) }}
          {{- fail (printf "cluster %s would move from shard %s to shard %s without its pauses and limits; first list it in `moving` and upgrade with the cluster still in shard %s (see docs/sharding.md)" $old.name $oldShard $newShard $oldShard) }}
        {{- end }}
      {{- end }}
    {{- end }}
  {{- end }}
{{- end }}
{{- end }}
