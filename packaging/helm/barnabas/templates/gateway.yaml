{{- if include "barnabas.hasGateway" . }}
{{- $name := printf "%s-gateway" (include "barnabas.name" .) }}
{{- $part := list . "gateway" }}
{{- $files := include "barnabas.commonFiles" . }}
apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "barnabas.metadata" (append $part $name) | nindent 2 }}
data:
  {{- $files | nindent 2 }}
---
{{ include "barnabas.httpsService" (append $part 8082) }}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  {{- include "barnabas.metadata" (append $part $name) | nindent 2 }}
spec:
  replicas: {{ int (.Values.gateway.replicas | default 2) }}
  selector:
    matchLabels:
      {{- include "barnabas.selector" $part | nindent 6 }}
  template:
    metadata:
      {{- include "barnabas.podMetadata" (append $part $files) | nindent 6 }}
    spec:
      {{- include "barnabas.pod" (append $part $name) | nindent 6 }}
      {{- include "barnabas.preferApart" $part | nindent 6 }}
      containers:
        - name: gateway
          {{- include "barnabas.container" $part | nindent 10 }}
          args:
            - gateway
            - --host=0.0.0.0
            - --port=8082
            - --tls=/etc/barnabas/tls/tls-combined.pem
            - --cluster-logins
            {{- range .Values.gateway.origins }}
            - {{ printf "--allow-origin=%s" . | quote }}
            {{- end }}
          {{- include "barnabas.httpsPort" 8082 | nindent 10 }}
          # Go on serving until the Service has dropped this pod, since GitHub repeats no delivery.
          lifecycle:
            preStop:
              exec:
                command: [sleep, "5"]
{{- end }}
