{{- /* A node enforces the same rule, but an install error is easier to read than a crash loop. */}}
{{- $exposed := list }}
{{- if not (and .Values.tls.enabled .Values.authentication) }}
  {{- $exposed = list "kafka" "http" (ternary "external" "" (ne .Values.external.host "")) (ternary "" "peer" .Values.tls.enabled) | compact }}
{{- end }}
{{- range $exposed }}
  {{- if not (has . $.Values.insecureListeners) }}
    {{- fail (printf "listener %s needs TLS and authentication; to run without them, set insecureListeners={%s}" . (join "," $exposed)) }}
  {{- end }}
{{- end }}
{{- $host := printf "%s-%d.%s.%s.svc.cluster.local" .Release.Name (sub .Values.replicas 1) .Release.Name .Release.Namespace }}
{{- if gt (len $host) 64 }}
  {{- fail (printf "the host name %s has more than 64 characters; use a shorter release name or namespace" $host) }}
{{- end }}
{{- with regexFind `(?m)^\s*\[(server|cluster|security)\]` .Values.configuration }}
  {{- fail (printf "the chart writes the section %s; give its settings as PYRALOG_ variables in env" (trim .)) }}
{{- end -}}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ .Release.Name }}
data:
  # Environment variables from the image and the pod override this file.
  node.toml: |
    [server]
    peer_addr = "0.0.0.0:7070"
    {{- with .Values.memoryLimit }}
    memory_limit = {{ quote . }}
    {{- end }}
    {{- if gt (int .Values.nodesPerPod) 1 }}
    nodes = {{ .Values.nodesPerPod }}
    {{- if .Values.storage.volumePerNode }}
    extra_data_dirs = [{{ range untilStep 1 (int .Values.nodesPerPod) 1 }}"/var/lib/pyralog-{{ . }}",{{ end }}]
    {{- end }}
    {{- end }}

    [cluster]
    bootstrap_servers = ["{{ .Release.Name }}-0.{{ .Release.Name }}:7070", "{{ .Release.Name }}-1.{{ .Release.Name }}:7070", "{{ .Release.Name }}-2.{{ .Release.Name }}:7070"]
    secret_file = "/etc/pyralog-secret/secret"
    # Only one pod can have an ordinal, so an empty volume is always a replaced disk.
    replace_node = true

    [security]
    insecure_listeners = {{ toJson .Values.insecureListeners }}
    {{- if .Values.tls.enabled }}
    tls = { cert = "/etc/pyralog-tls/tls.crt", key = "/etc/pyralog-tls/tls.key", peer_ca = "/etc/pyralog-tls/ca.crt" }
    {{- end }}
    {{- if .Values.authentication }}
    authentication = {{ toJson .Values.authentication }}
    super_users = {{ toJson .Values.superUsers }}
    bootstrap_password_file = "/etc/pyralog-secret/admin.password"
    {{- end }}
    {{- with .Values.configuration }}

    {{- . | trim | nindent 4 }}
    {{- end }}
