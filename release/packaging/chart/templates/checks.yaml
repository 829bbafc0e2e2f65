{{- /* Renders nothing. An install error is easier to read than a crash loop or an outage. */}}
{{- $name := include "pyralog.fullname" . }}
{{- $external := or .Values.external.host .Values.external.domain }}
{{- $exposed := list }}
{{- if not (and .Values.tls.enabled .Values.authentication) }}
  {{- $exposed = list "kafka" "http" (and $external "external") (ternary "" "peer" .Values.tls.enabled) | compact }}
{{- end }}
{{- range $exposed }}
  {{- if not (has . $.Values.insecureListeners) }}
    {{- fail (printf "listener %s needs TLS and authentication; to run without them, set insecureListeners={%s}" . (join "," $exposed)) }}
  {{- end }}
{{- end }}
{{- $isMutual := has "mTLS" .Values.authentication }}
{{- if and (or $isMutual .Values.tls.clientCaSecret) (not (and $isMutual .Values.tls.clientCaSecret .Values.tls.enabled)) }}
  {{- fail "client certificates need tls.enabled, tls.clientCaSecret, and mTLS in authentication" }}
{{- end }}
{{- if and .Values.external.host .Values.external.domain }}
  {{- fail "set either external.host for node ports, or external.domain for load balancers" }}
{{- end }}
{{- with regexFind `(?m)^\s*\[(server|cluster|security)\]` .Values.configuration }}
  {{- fail (printf "the chart writes the section %s; give its settings as PYRALOG_ variables in env" (trim .)) }}
{{- end }}

{{- $replicas := int .Values.replicas }}
{{- if eq $replicas 2 }}
  {{- fail "two pods survive no more failures than one; set replicas to 1, or to at least 3" }}
{{- end }}
{{- if and .Values.external.host (gt $replicas 10) }}
  {{- fail "external.host supports at most 10 replicas; use external.domain" }}
{{- end }}
{{- $drained := int .Values.drainedPod }}
{{- if and $drained (lt $drained $replicas) }}
  {{- fail (printf "drainedPod=%d would confirm a later removal of a pod that is in use; set drainedPod=0" $drained) }}
{{- end }}
{{- $running := lookup "apps/v1" "StatefulSet" .Release.Namespace $name | dig "spec" "replicas" 0 | int }}
{{- if not $running }}
  {{- /* The pods outlive a StatefulSet that was deleted to grow the volumes. */}}
  {{- range (lookup "v1" "Pod" .Release.Namespace "").items }}
    {{- if and (regexMatch (printf "^%s-[0-9]+$" $name) .metadata.name) (not .metadata.ownerReferences) (not .metadata.deletionTimestamp) }}
      {{- $running = splitList "-" .metadata.name | last | add1 | max $running | int }}
    {{- end }}
  {{- end }}
{{- end }}
{{- if lt $replicas $running }}
  {{- $last := sub $running 1 | int }}
  {{- if lt $replicas 3 }}
    {{- fail (printf "%d pods cannot shrink to one, which is not a majority of the voters" $running) }}
  {{- else if or (ne $replicas $last) (ne $drained $last) }}
    {{- $commands := "" }}
    {{- range until (int .Values.nodesPerPod) }}
      {{- $commands = printf "%s  pyralog cluster drain %d\n" $commands (add $last (mul 1000 .)) }}
    {{- end }}
    {{- fail (printf "lowering replicas from %d to %d can stop partitions. Remove one pod at a time, and first run:\n%s  pyralog cluster   # until it shows the drained nodes as empty\nThen repeat this upgrade with --set replicas=%d,drainedPod=%d, and run:\n%s" $running $replicas $commands $last $last (replace "drain" "remove" $commands)) }}
  {{- end }}
{{- end }}

{{- /*
A rolling update starts at the highest ordinal and waits for each pod, but ignores the lower ones and
the disruption budget. So it stops a second pod if a ready, outdated one is above an unready one (ADR 147).
*/}}
{{- if ne .Values.updateStrategy "OnDelete" }}
  {{- $checksum := include "pyralog.checksum" . }}
  {{- $unready := "" }}
  {{- range until (min $replicas $running | int) }}
    {{- $podName := printf "%s-%d" $name . }}
    {{- $pod := lookup "v1" "Pod" $.Release.Namespace $podName }}
    {{- $isReady := false }}
    {{- range dig "status" "conditions" list $pod }}
      {{- if and (eq .type "Ready") (eq .status "True") }}{{ $isReady = true }}{{ end }}
    {{- end }}
    {{- if or (not $isReady) (dig "metadata" "deletionTimestamp" "" $pod) }}
      {{- $unready = $podName }}
    {{- else if and $unready (ne $checksum (dig "metadata" "annotations" "checksum/configuration" "" $pod)) }}
      {{- fail (printf "pod %s is not ready, and this upgrade would stop %s too. Wait until it is ready.\nIf it needs the new values, repeat this upgrade with --set updateStrategy=OnDelete, which stops no pod, and run:\n  kubectl -n %s delete pod %s --grace-period 30\nOnce it is ready, upgrade with --set updateStrategy=RollingUpdate." $unready $podName $.Release.Namespace $unready) }}
    {{- end }}
  {{- end }}
{{- end }}
