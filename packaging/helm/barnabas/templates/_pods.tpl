{{/* (list $ PART FILES): a pod's metadata. A change of FILES restarts the pod. */}}
{{- define "barnabas.podMetadata" -}}
{{- $ := first . -}}
annotations:
  checksum/config: {{ last . | sha256sum | quote }}
  {{- with (get $.Values (index . 1)).podAnnotations }}
  {{- toYaml . | nindent 2 }}
  {{- end }}
labels:
  {{- include "barnabas.selector" (initial .) | nindent 2 }}
{{- end }}

{{/* Not empty if the nodes record their first volumes. Reused values may lack `bootstrap`. */}}
{{- define "barnabas.recordsVolumes" -}}
{{ if eq (.Values.bootstrap | default "install") "install" }}true{{ end }}
{{- end }}

{{/* (list $ PART CONFIGMAP): what the specs of all pods have. */}}
{{- define "barnabas.pod" -}}
{{- $ := first . -}}
{{- $part := get $.Values (index . 1) -}}
enableServiceLinks: false
automountServiceAccountToken: false
securityContext:
  {{- toYaml $.Values.podSecurityContext | nindent 2 }}
{{- with $.Values.imagePullSecrets }}
imagePullSecrets:
  {{- toYaml . | nindent 2 }}
{{- end }}
{{- with pick $part "nodeSelector" "tolerations" "priorityClassName" "serviceAccountName" }}
{{ toYaml . }}
{{- end }}
volumes:
  - name: config
    configMap: {name: {{ last . }}}
  - name: admin
    secret:
      secretName: {{ $.Values.adminSecret | quote }}
      items: [{key: password, path: password}]
  - name: tls
    secret:
      secretName: {{ include "barnabas.tlsSecret" $ | quote }}
      items: [{key: ca.crt, path: ca.crt}, {key: tls-combined.pem, path: tls-combined.pem}]
  - name: run
    emptyDir: {medium: Memory}
  - name: tmp
    emptyDir: {}
  {{- if and (eq (index . 1) "node") (include "barnabas.recordsVolumes" $) }}
  - name: first-volumes
    projected:
      sources:
        - serviceAccountToken: {path: token}
        - configMap: {name: kube-root-ca.crt, optional: true}
        - configMap: {name: {{ include "barnabas.name" $ }}-volumes, optional: true}
  {{- end }}
  {{- with $part.keySecret }}
  - name: secrets-key
    secret:
      secretName: {{ quote . }}
      items: [{key: key, path: key}]
  {{- end }}
  {{- with $part.volumes }}
  {{- toYaml . | nindent 2 }}
  {{- end }}
{{- end }}

{{/* (list $ PART): what all containers have. It ends with `env`, which the caller may continue. */}}
{{- define "barnabas.container" -}}
{{- $ := first . -}}
{{- $part := get $.Values (last .) -}}
image: {{ $.Values.image | quote }}
imagePullPolicy: {{ $.Values.imagePullPolicy }}
command: [python, /etc/barnabas/config/launch.py, barnabas]
workingDir: /tmp
terminationMessagePolicy: FallbackToLogsOnError
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]}
{{- with pick $part "resources" "envFrom" }}
{{ toYaml . }}
{{- end }}
volumeMounts:
  - {name: config, mountPath: /etc/barnabas/config, readOnly: true}
  - {name: admin, mountPath: /etc/barnabas/admin, readOnly: true}
  - {name: tls, mountPath: /etc/barnabas/tls, readOnly: true}
  - {name: run, mountPath: /run/barnabas}
  - {name: tmp, mountPath: /tmp}
  {{- if eq (last .) "node" }}
  - {name: data, mountPath: /var/lib/barnabas}
  {{- if include "barnabas.recordsVolumes" $ }}
  - {name: first-volumes, mountPath: /etc/barnabas/first-volumes, readOnly: true}
  {{- end }}
  {{- end }}
  {{- if $part.keySecret }}
  - {name: secrets-key, mountPath: /etc/barnabas/backup, readOnly: true}
  {{- end }}
  {{- with $part.volumeMounts }}
  {{- toYaml . | nindent 2 }}
  {{- end }}
env:
  - name: POD_NAME
    valueFrom: {fieldRef: {fieldPath: metadata.name}}
  - name: BARNABAS_COMMAND_CONFIG
    value: /run/barnabas/admin.properties
{{- end }}

{{/* PORT: the port and probes of the console, the registry, the gateway and Connect. Their pages need a login. */}}
{{- define "barnabas.httpsPort" -}}
ports:
  - {name: https, containerPort: {{ . }}}
readinessProbe:
  tcpSocket: {port: https}
  periodSeconds: 5
{{- end }}

{{/* (list $ PART PORT): their Service. */}}
{{- define "barnabas.httpsService" -}}
{{- $ := first . -}}
{{- $part := index . 1 -}}
apiVersion: v1
kind: Service
metadata:
  {{- include "barnabas.metadata" (list $ $part (printf "%s-%s" (include "barnabas.name" $) $part)) | nindent 2 }}
spec:
  selector:
    {{- include "barnabas.selector" (initial .) | nindent 4 }}
  ports:
    - {name: https, port: {{ last . }}, targetPort: https}
{{- end }}

{{/* (list $ PART): prefer different machines for the pods of a part. */}}
{{- define "barnabas.preferApart" -}}
topologySpreadConstraints:
  - topologyKey: kubernetes.io/hostname
    maxSkew: 1
    whenUnsatisfiable: ScheduleAnyway
    labelSelector:
      matchLabels:
        {{- include "barnabas.selector" . | nindent 8 }}
{{- end }}
