{{- if .Values.serviceMonitor.enabled -}}
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ .Release.Name }}
  {{- with .Values.serviceMonitor.labels }}
  labels:
    {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  # The headless service, which also lists the pods that are not ready.
  selector:
    matchLabels:
      app.kubernetes.io/name: {{ .Release.Name }}
      app.kubernetes.io/component: nodes
  endpoints:
    - port: http
      path: /metrics
      interval: {{ .Values.serviceMonitor.interval }}
      {{- if .Values.tls.enabled }}
      scheme: https
      tlsConfig:
        # Prometheus connects to the pod's IP address, which is not in the certificate.
        serverName: {{ .Release.Name }}-clients
        ca:
          secret:
            name: {{ .Values.tls.secret | default .Values.secret | default .Release.Name }}
            key: ca.crt
      {{- end }}
      {{- if .Values.authentication }}
      {{- $login := required "Prometheus must log in; set serviceMonitor.secret to a Secret with a username and a password" .Values.serviceMonitor.secret }}
      basicAuth:
        username: { name: {{ $login }}, key: username }
        password: { name: {{ $login }}, key: password }
      {{- end }}
{{- end }}
