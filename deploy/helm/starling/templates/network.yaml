{{- /*
Without `appProtocol`, Istio takes a port named `http` for plain text. A LoadBalancer gets no default, because a cloud may derive
its health check from that field, and a secure node refuses most requests without credentials.
*/}}
{{- $declaresHttps := and .Values.tls.enabled (ne .Values.service.type "LoadBalancer") }}
{{- $appProtocol := .Values.service.appProtocol | default ($declaresHttps | ternary "https" "") -}}
apiVersion: v1
kind: Service
metadata:
  {{- include "starling.metadata" (list . "") | nindent 2 }}
  annotations: {{ toJson .Values.service.annotations }}
spec:
  type: {{ .Values.service.type }}
  selector:
    {{- include "starling.nodeLabels" . | nindent 4 }}
  ports:
    - { name: native, port: 7401, targetPort: native }
    - { name: http, port: 7480, targetPort: http{{ with $appProtocol }}, appProtocol: {{ . }}{{ end }} }
---
# The host names of the nodes. They must resolve before a node is ready.
apiVersion: v1
kind: Service
metadata:
  {{- include "starling.metadata" (list . "-nodes") | nindent 2 }}
    app.kubernetes.io/component: node
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    {{- include "starling.nodeLabels" . | nindent 4 }}
  ports:
    - { name: native, port: 7401, targetPort: native }
    - { name: http, port: 7480, targetPort: http{{ if .Values.tls.enabled }}, appProtocol: https{{ end }} }
{{- if .Values.networkPolicy.enabled }}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  {{- include "starling.metadata" (list . "") | nindent 2 }}
spec:
  podSelector:
    matchLabels:
      {{- include "starling.nodeLabels" . | nindent 6 }}
  policyTypes: [Ingress]
  ingress:
    - from:
        - podSelector:
            matchLabels:
              {{- include "starling.labels" . | nindent 14 }}
    {{- /* A rule with an empty `from` would admit everybody. */}}
    {{- with .Values.networkPolicy.from }}
    - from: {{ toJson . }}
      ports: [{ port: 7401 }, { port: 7480 }]
    {{- end }}
{{- end }}
