apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ .Release.Name }}
data:
  # Environment variables from the image and the pod override this file.
  node.toml: |
    [server]
    peer_addr = "0.0.0.0:7070"

    [cluster]
    bootstrap_servers = ["{{ .Release.Name }}-0.{{ .Release.Name }}:7070", "{{ .Release.Name }}-1.{{ .Release.Name }}:7070", "{{ .Release.Name }}-2.{{ .Release.Name }}:7070"]
    {{- with .Values.tls.secret }}

    [security]
    tls = { cert = "/etc/pyralog-tls/tls.crt", key = "/etc/pyralog-tls/tls.key" }
    {{- end }}
    {{- with .Values.configuration }}

    {{- . | trim | nindent 4 }}
    {{- end }}
