{{- include "starling.checkTls" . }}
{{- $name := include "starling.name" . }}
{{- $address := printf "$(STARLING_NAME).%s:7401" (include "starling.domain" .) }}
{{- $settings := dict "advertise" $address "seeds" (include "starling.seeds" .) "http_hosts" (include "starling.hosts" .) }}
{{- $_ := set $settings "cluster_name" (print $name "." .Release.Namespace) }}
{{- if .Values.ipv6 }}
{{- $_ := set $settings "listen" "[::]:7401" }}
{{- $_ := set $settings "http_listen" "[::]:7480" }}
{{- end }}
{{- $usesOidc := and .Values.tls.enabled (not (empty .Values.tls.serviceAccountIssuer)) }}
{{- if .Values.tls.enabled }}
{{- $_ := set $settings "certs_dir" "/etc/starling/certs" }}
{{- end }}
{{- if $usesOidc }}
{{- $_ := set $settings "oidc_issuer" .Values.tls.serviceAccountIssuer }}
{{- $_ := set $settings "oidc_audience" "starling" }}
{{- $_ := set $settings "oidc_user_map" "system:serviceaccount:*:* -> *.*" }}
{{- $_ := set $settings "oidc_keys" "https://kubernetes.default.svc/openid/v1/jwks" }}
{{- $_ := set $settings "oidc_keys_authority_file" "/var/run/secrets/kubernetes.io/serviceaccount/ca.crt" }}
{{- $_ := set $settings "oidc_keys_token_file" "/var/run/secrets/kubernetes.io/serviceaccount/token" }}
{{- end }}
{{- $settings = mergeOverwrite $settings .Values.settings }}
{{- if not .Values.tls.enabled }}
{{- $_ := set $settings "tls" "off" }}
{{- end }}
{{- $scheme := .Values.tls.enabled | ternary "HTTPS" "HTTP" }}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  {{- include "starling.metadata" (list . "") | nindent 2 }}
  annotations:
    # Flux would replace the shell's variables, and so put every node into one zone.
    kustomize.toolkit.fluxcd.io/substitute: disabled
spec:
  serviceName: {{ $name }}-nodes
  replicas: {{ .Values.replicas }}
  # No pod is ready before it has reached its peers, so all pods have to start together.
  podManagementPolicy: Parallel
  # A restarted pod must be in the Service again before the next pod stops.
  minReadySeconds: 3
  selector:
    matchLabels:
      {{- include "starling.nodeLabels" . | nindent 6 }}
  template:
    metadata:
      labels: {{ merge (include "starling.nodeLabels" . | fromYaml) .Values.podLabels | toJson }}
      annotations: {{ toJson .Values.podAnnotations }}
    spec:
      {{- include "starling.pod" . | nindent 6 }}
      serviceAccountName: {{ $name }}
      # A node needs its token only to fetch the keys that sign the tokens of applications.
      automountServiceAccountToken: {{ $usesOidc }}
      terminationGracePeriodSeconds: {{ .Values.terminationGracePeriodSeconds }}
      {{- with .Values.priorityClassName }}
      priorityClassName: {{ quote . }}
      {{- end }}
      {{- /* Anti-affinity spreads the pods over machines, because the scheduler ignores spread constraints without zone labels. */}}
      {{- $selector := dict "matchLabels" (include "starling.nodeLabels" . | fromYaml) }}
      {{- $machine := dict "topologyKey" "kubernetes.io/hostname" "labelSelector" $selector }}
      {{- $antiAffinity := dict "preferredDuringSchedulingIgnoredDuringExecution" (list (dict "weight" 100 "podAffinityTerm" $machine)) }}
      affinity: {{ merge (deepCopy .Values.affinity) (dict "podAntiAffinity" $antiAffinity) | toJson }}
      topologySpreadConstraints:
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          whenUnsatisfiable: {{ .Values.spread }}
          labelSelector: {{ toJson $selector }}
      containers:
        - name: node
          {{- include "starling.container" . | nindent 10 }}
          command: [sh, -ec, '{{ include "starling.zoneFallback" . }}STARLING_ZONE=$(echo "${ZONE:-default}" | tr A-Z a-z) exec starling-node']
          env:
            - name: STARLING_NAME
              valueFrom: { fieldRef: { fieldPath: metadata.name } }
            # Kubernetes 1.35 and later copy this label from the machine to the pod.
            - name: ZONE
              valueFrom: { fieldRef: { fieldPath: "metadata.labels['topology.kubernetes.io/zone']" } }
            - { name: STARLING_NODES, value: {{ quote $address }} }
            {{- range $key, $value := $settings }}
            - name: STARLING_{{ upper $key }}
              {{- /* toJson keeps large numbers free of exponents. */}}
              value: {{ if kindIs "float64" $value }}{{ toJson $value | quote }}{{ else }}{{ join "," $value | quote }}{{ end }}
            {{- end }}
          ports:
            - { name: native, containerPort: 7401 }
            - { name: gossip, containerPort: 7401, protocol: UDP }
            - { name: http, containerPort: 7480 }
          # The node answers this probe while it opens its store, so it needs no startup probe.
          livenessProbe:
            httpGet: { path: /livez, port: http, scheme: {{ $scheme }} }
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet: { path: /readyz, port: http, scheme: {{ $scheme }} }
            periodSeconds: 2
            timeoutSeconds: 2
            failureThreshold: 2
          resources: {{ toJson .Values.resources }}
          volumeMounts:
            - { name: data, mountPath: /var/lib/starling }
            {{- if .Values.tls.enabled }}
            - { name: certs, mountPath: /etc/starling/certs, readOnly: true }
      volumes:
        - {{ include "starling.certs" (dict "root" . "isNode" true) | indent 10 | trim }}
            {{- end }}
  volumeClaimTemplates:
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.storage.className }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests: { storage: {{ quote .Values.storage.size }} }
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  {{- include "starling.metadata" (list . "") | nindent 2 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      {{- include "starling.nodeLabels" . | nindent 6 }}
---
apiVersion: v1
kind: ServiceAccount
metadata:
  {{- include "starling.metadata" (list . "") | nindent 2 }}
  annotations: {{ toJson .Values.serviceAccountAnnotations }}
