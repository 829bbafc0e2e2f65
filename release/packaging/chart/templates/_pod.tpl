{{- /*
Changes whenever the pods must restart, so checks.yaml can tell which ones an upgrade will stop. It
leaves out replace_node, which matters only to a starting pod and is turned on while a pod is down.
*/}}
{{- define "pyralog.checksum" -}}
{{- $configuration := include (print .Template.BasePath "/configuration.yaml") . | replace "replace_node = false" "replace_node = true" }}
{{- list $configuration (include "pyralog.podSpec" .) .Values.podLabels .Values.podAnnotations | toJson | sha256sum }}
{{- end }}

{{- define "pyralog.account" -}}
{{ .Values.serviceAccount.name | default (ternary (include "pyralog.fullname" .) "default" .Values.serviceAccount.create) }}
{{- end }}

{{- define "pyralog.volumeCount" -}}
{{ ternary (int .Values.nodesPerPod) 1 .Values.storage.volumePerNode }}
{{- end }}

{{- define "pyralog.podSpec" -}}
{{- $name := include "pyralog.fullname" . -}}
{{- $scheme := ternary ", scheme: HTTPS" "" .Values.tls.enabled -}}
{{- /* --reuse-values lacks the values that the installed chart did not have. */ -}}
{{- $holdSeconds := .Values.holdSeconds | default 3600 | int -}}
{{- $secret := .Values.secret | default $name -}}
serviceAccountName: {{ include "pyralog.account" . }}
automountServiceAccountToken: false
{{- range $key := list "imagePullSecrets" "nodeSelector" "tolerations" "priorityClassName" }}
{{- with get $.Values $key }}
{{ $key }}: {{ toJson . }}
{{- end }}
{{- end }}
# Service links would add PYRALOG_ variables that are not settings.
enableServiceLinks: false
terminationGracePeriodSeconds: {{ add $holdSeconds 30 }}
securityContext:
  {{- if .Capabilities.APIVersions.Has "security.openshift.io/v1" }}
  {{- omit .Values.podSecurityContext "runAsUser" "runAsGroup" "fsGroup" | toYaml | nindent 2 }}
  {{- else }}
  {{- toYaml .Values.podSecurityContext | nindent 2 }}
  {{- end }}
{{- with .Values.zones.spread }}
topologySpreadConstraints:
  - topologyKey: topology.kubernetes.io/zone
    maxSkew: 1
    whenUnsatisfiable: {{ . }}
    labelSelector:
      matchLabels:
        app.kubernetes.io/name: {{ $name }}
{{- end }}
affinity:
  {{- with .Values.affinity }}
  {{- toYaml . | nindent 2 }}
  {{- else }}
  podAntiAffinity:
    preferredDuringSchedulingIgnoredDuringExecution:
      - weight: 100
        podAffinityTerm:
          topologyKey: kubernetes.io/hostname
          labelSelector:
            matchLabels:
              app.kubernetes.io/name: {{ $name }}
  {{- end }}
containers:
  - name: node
    image: {{ .Values.image.repository }}:{{ .Values.image.tag | default .Chart.AppVersion }}
    imagePullPolicy: {{ .Values.image.pullPolicy }}
    args: [--config, /etc/pyralog/node.toml]
    env:
      - name: PYRALOG_SERVER_NODE_ID
        valueFrom:
          fieldRef:
            fieldPath: metadata.labels['apps.kubernetes.io/pod-index']
      - name: POD_NAME
        valueFrom:
          fieldRef:
            fieldPath: metadata.name
      - name: POD_NAMESPACE
        valueFrom:
          fieldRef:
            fieldPath: metadata.namespace
      - name: PYRALOG_SERVER_ADVERTISED_ADDR
        value: $(POD_NAME).{{ $name }}.$(POD_NAMESPACE).svc:9092
      - name: PYRALOG_SERVER_ADVERTISED_PEER_HOST
        value: $(POD_NAME).{{ $name }}.$(POD_NAMESPACE).svc
      - name: PYRALOG_CLUSTER_BOOTSTRAP_SERVERS
        value: {{ range until (min 3 .Values.replicas | int) }}{{ if . }},{{ end }}{{ $name }}-{{ . }}.{{ $name }}.$(POD_NAMESPACE).svc:7070{{ end }}
      - name: PYRALOG_CLUSTER_NAME
        value: $(POD_NAMESPACE)/{{ $name }}
      {{- if not (or .Values.tls.enabled .Values.authentication) }}
      {{- $hosts := .Values.allowedHosts | default list }}
      {{- range $host := list $name (printf "%s-clients" $name) (printf "$(POD_NAME).%s" $name) }}
      {{- range list "" ".$(POD_NAMESPACE)" ".$(POD_NAMESPACE).svc" ".$(POD_NAMESPACE).svc.cluster.local" }}
      {{- $hosts = append $hosts (print $host .) }}
      {{- end }}
      {{- end }}
      # Without TLS and logins, the HTTP port accepts only the names that it knows.
      - name: PYRALOG_SERVER_ALLOWED_HOSTS
        value: {{ join "," $hosts | quote }}
      {{- end }}
      {{- if eq (int .Values.replicas) 1 }}
      - name: PYRALOG_REPLICATION_REPLICATION_FACTOR
        value: "1"
      {{- end }}
      {{- if .Values.ipv6 }}
      - name: PYRALOG_SERVER_BIND_ADDR
        value: "[::]:9092"
      - name: PYRALOG_SERVER_HTTP_ADDR
        value: "[::]:8080"
      {{- end }}
      {{- if .Values.tls.clientCaSecret }}
      # The kubelet's probes have no certificate, so HTTP clients log in without one.
      - name: PYRALOG_LISTENERS_HTTP_AUTHENTICATION
        value: {{ without .Values.authentication "mTLS" | join "," | default "PLAIN" }}
      {{- end }}
      {{- if .Values.zones.rack }}
      # Kubernetes 1.35 and later copy this label from the machine. Otherwise it is empty.
      - name: PYRALOG_KAFKA_BROKER_RACK
        valueFrom:
          fieldRef:
            fieldPath: metadata.labels['topology.kubernetes.io/zone']
      {{- end }}
      {{- if or .Values.external.host .Values.external.domain }}
      - name: PYRALOG_LISTENERS_EXTERNAL_BIND_ADDR
        value: "{{ include "pyralog.wildcard" . }}:9094"
      - name: PYRALOG_LISTENERS_EXTERNAL_ADVERTISED_ADDR
        {{- with .Values.external.host }}
        # The pod's ordinal is the last digit of its node port.
        value: "{{ contains ":" . | ternary (printf "[%s]" (trimAll "[]" .)) . }}:{{ div $.Values.external.firstNodePort 10 }}$(PYRALOG_SERVER_NODE_ID)"
        {{- else }}
        value: $(POD_NAME).{{ .Values.external.domain }}:9094
        {{- end }}
      {{- end }}
      {{- with .Values.env }}
      {{- toYaml . | nindent 6 }}
      {{- end }}
    ports:
      - { name: kafka, containerPort: 9092 }
      - { name: http, containerPort: 8080 }
      - { name: peers, containerPort: 7070 }
      - { name: records, containerPort: 7071 }
    # The port opens after log recovery, once a majority of nodes is up. Restarting the pod
    # would speed up neither.
    startupProbe:
      httpGet: { path: /healthz, port: http{{ $scheme }} }
      periodSeconds: 5
      failureThreshold: 720
    livenessProbe:
      httpGet: { path: /healthz, port: http{{ $scheme }} }
      periodSeconds: 10
      timeoutSeconds: 5
      failureThreshold: 6
      # A hung node does not respond to the preStop hook either.
      terminationGracePeriodSeconds: 30
    # Holds a stopping pod while that would break a quorum, within the grace period.
    lifecycle:
      preStop:
        httpGet: { path: "/restartz?waitSeconds={{ $holdSeconds }}", port: http{{ $scheme }} }
    # A restarted pod is ready once its replicas are in sync, so a rolling update waits for that.
    readinessProbe:
      httpGet: { path: /readyz, port: http{{ $scheme }} }
      periodSeconds: 5
      timeoutSeconds: 5
    resources:
      {{- toYaml .Values.resources | nindent 6 }}
    securityContext:
      {{- toYaml .Values.securityContext | nindent 6 }}
    volumeMounts:
      - { name: data, mountPath: /var/lib/pyralog }
      {{- range untilStep 1 (include "pyralog.volumeCount" . | int) 1 }}
      - { name: data-{{ . }}, mountPath: /var/lib/pyralog-{{ . }} }
      {{- end }}
      - { name: config, mountPath: /etc/pyralog }
      - { name: secret, mountPath: /etc/pyralog-secret, readOnly: true }
      {{- if .Values.tls.enabled }}
      - { name: tls, mountPath: /etc/pyralog-tls, readOnly: true }
      {{- end }}
      {{- if .Values.tls.clientCaSecret }}
      - { name: client-ca, mountPath: /etc/pyralog-client-ca, readOnly: true }
      {{- end }}
      {{- with .Values.extraVolumeMounts }}
      {{- toYaml . | nindent 6 }}
      {{- end }}
volumes:
  - name: config
    configMap:
      name: {{ $name }}
  - name: secret
    secret:
      secretName: {{ $secret }}
  {{- if .Values.tls.enabled }}
  - name: tls
    secret:
      secretName: {{ .Values.tls.secret | default $secret }}
  {{- end }}
  {{- with .Values.tls.clientCaSecret }}
  - name: client-ca
    secret:
      secretName: {{ . }}
      items: [{ key: ca.crt, path: ca.crt }]
  {{- end }}
  {{- with .Values.extraVolumes }}
  {{- toYaml . | nindent 2 }}
  {{- end }}
{{- end }}
