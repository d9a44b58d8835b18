{{- /* Refuses values that values.schema.json cannot judge. It renders nothing. */ -}}
{{- $name := include "barnabas.name" . }}
{{- $_ := required "Set image. None is published: build the repository's Dockerfile, and push it." .Values.image }}
{{- $_ = required "Set clusterId. Make one with `barnabas random-uuid`, and keep it in your values file." .Values.clusterId }}
{{- $_ = required "Set adminSecret to a Secret that has the key `password`." .Values.adminSecret }}
{{- if eq (empty .Values.tls.issuer) (empty .Values.tls.secret) }}
  {{- fail "Set either tls.issuer (cert-manager) or tls.secret (your own certificate)." }}
{{- end }}
{{- if and .Values.tls.issuer .Values.tls.subject }}
  {{- fail "tls.subject describes the certificate in tls.secret. Leave it out with tls.issuer." }}
{{- end }}
{{- if not (regexMatch "^[a-z][a-z0-9-]{0,43}$" $name) }}
  {{- fail (printf "The name %s must start with a letter, have no dot, and have at most 44 characters. Choose another release name." $name) }}
{{- end }}
{{- if lt (int .Values.replicas) (int .Values.voters) }}
  {{- fail "replicas must be at least voters." }}
{{- end }}
{{- range $key := list "default.replication.factor" "min.insync.replicas" }}
  {{- if gt (int (get $.Values.config $key)) (int $.Values.replicas) }}
    {{- fail (printf "config: %s is more than replicas." $key) }}
  {{- end }}
{{- end }}
{{- range $key := list "broker.id" "log.dir" "metadata.log.dir" "controller.quorum.bootstrap.servers" "zookeeper.connect" }}
  {{- if hasKey $.Values.config $key }}
    {{- fail (printf "config: %s conflicts with the chart's settings. Leave it out." $key) }}
  {{- end }}
{{- end }}
{{- if hasKey .Values.config "barnabas.quorum.bootstrap" }}
  {{- fail "config: the chart sets barnabas.quorum.bootstrap itself. Set the value `bootstrap` to always or never." }}
{{- end }}
{{- if hasKey .Values.config "barnabas.brokers" }}
  {{- fail "config: the chart sets barnabas.brokers itself. Set the value `brokers`." }}
{{- end }}
{{- if and .Values.external.enabled (eq (toString .Values.brokers) "auto") }}
  {{- fail "external needs a port for each broker, so set brokers to a number." }}
{{- end }}
{{- with get .Values.config "sasl.enabled.mechanisms" }}
  {{- if not (contains "PLAIN" (toString .)) }}
    {{- fail "config: sasl.enabled.mechanisms must include PLAIN, with which admin logs in." }}
  {{- end }}
{{- end }}

{{- with .Values.external }}
  {{- if and .enabled (not .host) }}
    {{- fail "Set external.host to the name at which clients reach a node, such as kafka-{id}.example.com." }}
  {{- end }}
  {{- if and .enabled (eq .type "LoadBalancer") (not (contains "{id}" .host)) }}
    {{- fail "external.host needs {id}: each node has its own load balancer." }}
  {{- end }}
{{- end }}

{{- with .Values.backup }}
  {{- if include "barnabas.hasSecret" (join " " .extraArgs) }}
    {{- fail "backup.extraArgs would show a secret on the command line. Give the store's keys with backup.envFrom." }}
  {{- end }}
  {{- if and .enabled (not (regexMatch "^(s3|gs|az)://." .location)) }}
    {{- $location := printf "%s/" (clean .location) }}
    {{- $mounted := false }}
    {{- range $mount := .volumeMounts }}
      {{- if hasPrefix (printf "%s/" (clean $mount.mountPath)) $location }}
        {{- $mounted = true }}
        {{- range $.Values.backup.volumes }}
          {{- if and (eq .name $mount.name) (or (hasKey . "emptyDir") (hasKey . "ephemeral")) }}
            {{- fail (printf "backup.location is on the volume %s, which is deleted with its pod. Use a persistentVolumeClaim." .name) }}
          {{- end }}
        {{- end }}
      {{- end }}
    {{- end }}
    {{- if not $mounted }}
      {{- fail "backup.location must be a bucket, or a folder under one of backup.volumeMounts." }}
    {{- end }}
  {{- end }}
  {{- if and .enabled (not .keySecret) (not (contains "--secrets-key-file" (join " " .extraArgs))) }}
    {{- fail "Set backup.keySecret, or backups lack the logins, connectors and webhooks. To make the Secret, run: kubectl create secret generic backup-key --from-literal=key=$(barnabas random-uuid)" }}
  {{- end }}
{{- end }}

{{- /* `lookup` finds nothing under `helm template`, so Argo CD skips these. */ -}}
{{- with lookup "apps/v1" "StatefulSet" .Release.Namespace $name }}
  {{- $installed := .metadata.annotations | default dict }}
  {{- range $key := list "clusterId" "voters" }}
    {{- $before := get $installed (printf "barnabas/%s" $key) }}
    {{- if and $before (ne $before (toString (get $.Values $key))) }}
      {{- fail (printf "%s cannot change: this cluster has %s." $key $before) }}
    {{- end }}
  {{- end }}
  {{- range $id := untilStep (int $.Values.replicas) (int .spec.replicas) 1 }}
    {{- if not (has (toString $id) (toStrings $.Values.decommissioned)) }}
      {{- fail (printf "Node %d would go, with its replicas. Run `barnabas cluster decommission %d`, then add it to the value `decommissioned`." $id $id) }}
    {{- end }}
  {{- end }}
{{- end }}
