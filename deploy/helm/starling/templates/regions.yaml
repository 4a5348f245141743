{{- /*
The Service for other regions, and a job for each link. In the GitOps mode, the pod of `gitops.yaml` does the work of these jobs.

The jobs are not hooks, because an upgrade must succeed while another region is down. A job cannot be changed, so its name has a
hash of its pod.
*/}}
{{- if (.Values.regions).links }}
{{- $regions := .Values.regions }}
{{- if not $regions.buckets }}
{{- fail "regions.links needs regions.buckets" }}
{{- end }}
{{- $requiresTls := and .Values.tls.enabled (has (get .Values.settings "tls" | toString) (list "" "auto" "require")) }}
{{- if and (ne $regions.service.type "ClusterIP") (not $requiresTls) }}
{{- fail "this regions.service.type would open the cluster to everybody who reaches the Service: require TLS first" }}
{{- end }}
apiVersion: v1
kind: Service
metadata:
  {{- include "starling.metadata" (list . "-link") | nindent 2 }}
  annotations: {{ toJson $regions.service.annotations }}
spec:
  type: {{ $regions.service.type }}
  {{- with $regions.service.sourceRanges }}
  loadBalancerSourceRanges: {{ toJson . }}
  {{- end }}
  selector:
    {{- include "starling.nodeLabels" . | nindent 4 }}
  ports:
    - { name: native, port: 7401, targetPort: native }

{{- if not (.Values.gitops).enabled }}
{{- range $region, $_ := $regions.links }}
{{- with include "starling.linkScript" (list $ $region) }}
{{- $script := print `retry() { for _ in $(seq 120); do "$@" && return; sleep 10; done; return 1; }` "\n" . }}
{{- $pod := include "starling.cliPod" (dict "root" $ "component" "link" "restartPolicy" "Never" "script" $script) }}
---
apiVersion: batch/v1
kind: Job
metadata:
  {{- include "starling.metadata" (list $ (sha256sum $pod | trunc 8 | print "-link-")) | nindent 2 }}
    app.kubernetes.io/component: link
spec:
  backoffLimit: 2
  template:
    {{- $pod | nindent 4 }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}
