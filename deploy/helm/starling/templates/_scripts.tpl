{{/* The flags with which `starling cluster apply` creates a cluster. */}}
{{- define "starling.initFlags" -}}
--init --replicas {{ int .Values.newCluster.replicationFactor }} --partitions {{ int .Values.newCluster.partitions }}
{{- end }}

{{/*
Shell commands that add the user of another region, and then link that region. They need a shell function `retry`.
Takes the root context, and the name of the region. The result is empty if there is nothing to do.
*/}}
{{- define "starling.linkScript" -}}
{{- $values := (first .).Values }}
{{- $region := last . }}
{{- $user := print "region-" $region }}
{{- $grants := "" }}
{{- $buckets := "" }}
{{- range $values.regions.buckets }}
{{- $grants = printf "%s 'replicate:%s'" $grants . }}
{{- $buckets = printf "%s --bucket='%s'" $buckets . }}
{{- end }}
{{- if $values.regions.plainOnly }}
{{- $buckets = print $buckets " --plain-only" }}
{{- end }}
{{- if $values.regions.ownSettings }}
{{- $buckets = print $buckets " --own-settings" }}
{{- end }}
{{- if $values.regions.merge }}
{{- $buckets = print $buckets " --merge" }}
{{- end }}
{{- $steps := list }}
{{- if $values.tls.enabled }}
{{- $steps = printf "retry starling role set %s%s" $user $grants | append $steps }}
{{- $steps = printf "starling user grant %[1]s %[1]s 2>/dev/null || starling user add %[1]s --role %[1]s" $user | append $steps }}
{{- end }}
{{- with (get $values.regions.links $region).address }}
{{- $steps = printf "retry starling region link %s --to='%s'%s" $region . $buckets | append $steps }}
{{- end }}
{{- join "\n" $steps }}
{{- end }}
