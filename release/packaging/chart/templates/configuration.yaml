{{- $name := include "pyralog.fullname" . -}}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}
  labels:
    {{- include "pyralog.labels" $ | nindent 4 }}
data:
  # Environment variables from the image and the pod override this file.
  node.toml: |
    [server]
    peer_addr = "{{ include "pyralog.wildcard" . }}:7070"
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
    secret_file = "/etc/pyralog-secret/secret"
    # A pod does not start without its claim, so an empty volume is a replaced disk. Turn this off
    # with local volumes, which are also empty while their disk is not mounted.
    replace_node = {{ .Values.storage.replaceNode }}

    [security]
    insecure_listeners = {{ toJson .Values.insecureListeners }}
    {{- if .Values.tls.enabled }}
    tls = { cert = "/etc/pyralog-tls/tls.crt", key = "/etc/pyralog-tls/tls.key", peer_ca = "/etc/pyralog-tls/ca.crt"{{ if .Values.tls.clientCaSecret }}, client_ca = "/etc/pyralog-client-ca/ca.crt"{{ end }} }
    {{- end }}
    {{- if .Values.authentication }}
    authentication = {{ toJson .Values.authentication }}
    super_users = {{ toJson .Values.superUsers }}
    bootstrap_password_file = "/etc/pyralog-secret/admin.password"
    {{- end }}
    {{- with .Values.configuration }}

    {{- . | trim | nindent 4 }}
    {{- end }}
