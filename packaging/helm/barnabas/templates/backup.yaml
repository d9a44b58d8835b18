{{- if .Values.backup.enabled }}
{{- $name := printf "%s-backup" (include "barnabas.name" .) }}
{{- $part := list . "backup" }}
{{- $files := include "barnabas.commonFiles" . }}
apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "barnabas.metadata" (append $part $name) | nindent 2 }}
data:
  {{- $files | nindent 2 }}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  {{- include "barnabas.metadata" (append $part $name) | nindent 2 }}
spec:
  replicas: 1
  # Of two runs at once, one fails.
  strategy: {type: Recreate}
  selector:
    matchLabels:
      {{- include "barnabas.selector" $part | nindent 6 }}
  template:
    metadata:
      {{- include "barnabas.podMetadata" (append $part $files) | nindent 6 }}
    spec:
      {{- include "barnabas.pod" (append $part $name) | nindent 6 }}
      # Process 1 would ignore SIGTERM, for which this command has no handler.
      shareProcessNamespace: true
      containers:
        - name: backup
          {{- include "barnabas.container" $part | nindent 10 }}
          args:
            - backup
            - create
            - {{ .Values.backup.location | quote }}
            - --every={{ .Values.backup.every }}
            - --keep={{ int .Values.backup.keep }}
            - --metrics-listener=:9405
            {{- if .Values.backup.keySecret }}
            - --secrets-key-file=/etc/barnabas/backup/key
            {{- end }}
            {{- range .Values.backup.extraArgs }}
            - {{ quote . }}
            {{- end }}
          ports:
            - {name: metrics, containerPort: 9405}
{{- end }}
