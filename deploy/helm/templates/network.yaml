{{- $otlp := include "narthex.otlpPort" . }}
{{- $ports := list (dict "name" "http" "port" 9090 "targetPort" "http-metrics") }}
{{- if $otlp }}{{ $ports = append $ports (dict "name" "otlp" "port" (int $otlp) "targetPort" "otlp" "appProtocol" "grpc") }}{{ end }}
# The front door: queries, remote write and the web page.
apiVersion: v1
kind: Service
{{ include "narthex.metadata" (dict "root" . "name" "narthex") }}
spec:
  selector: {app.kubernetes.io/name: narthex, front-door: "true"}
  ports: {{ toJson $ports }}
{{- if .Values.cluster }}
---
apiVersion: v1
kind: Service
{{ include "narthex.metadata" (dict "root" . "name" "distributor") }}
spec:
  selector: {{ include "narthex.selector" "distributor" }}
  ports: {{ toJson $ports }}
---
# The address for imports and backups. All requests of an upload must reach the same pod.
apiVersion: v1
kind: Service
{{ include "narthex.metadata" (dict "root" . "name" "compactor") }}
spec:
  selector: {{ include "narthex.selector" "compactor" }}
  sessionAffinity: ClientIP
  ports: [{name: http, port: 9090, targetPort: http-metrics}]
{{- end }}
---
# Everybody may send HTTP requests. Only nodes of Narthex may use gRPC, because it can change the cluster.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
{{ include "narthex.metadata" (dict "root" . "name" "narthex") }}
spec:
  podSelector: {matchLabels: {app.kubernetes.io/name: narthex}}
  policyTypes: [Ingress]
  ingress:
  - ports:
    - {port: http-metrics, protocol: TCP}
    {{- if $otlp }}
    - {port: otlp, protocol: TCP}
    {{- end }}
  - ports: [{port: grpc, protocol: TCP}]
    from: [{podSelector: {matchLabels: {app.kubernetes.io/name: narthex}}}]
