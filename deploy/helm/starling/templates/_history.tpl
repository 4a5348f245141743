{{/*
Whether this release has had a cluster, by the objects that `mark.yaml` explains. Not for the GitOps mode.

  new         This is the first install.
  unfinished  No install has finished, and none has created a cluster.
  created     No install has finished, but one has created a cluster.
  marked      The mark exists.
  unknown     There is no mark, and no job that could tell. A job that has failed cannot, because it no longer watches the nodes.
*/}}
{{- define "starling.history" -}}
{{- $name := include "starling.name" . -}}
{{- $namespace := .Release.Namespace -}}
{{- if lookup "v1" "ConfigMap" $namespace (print $name "-initialised") -}}
marked
{{- else if not (lookup "v1" "ConfigMap" $namespace (print $name "-installing")) -}}
{{ .Release.IsInstall | ternary "new" "unknown" }}
{{- else -}}
{{- $job := lookup "batch/v1" "Job" $namespace (print $name "-ring") -}}
{{- $nodes := lookup "apps/v1" "StatefulSet" $namespace $name -}}
{{- $hasFailed := false -}}
{{- range dig "status" "conditions" list $job -}}
{{- $hasFailed = or $hasFailed (eq .type "Failed") -}}
{{- end -}}
{{- if or (dig "status" "succeeded" 0 $job) (dig "status" "readyReplicas" 0 $nodes) -}}
created
{{- else if and (not $hasFailed) (dig "metadata" "annotations" "helm.sh/resource-policy" "" $job) -}}
unfinished
{{- else -}}
unknown
{{- end -}}
{{- end -}}
{{- end }}
