{{/* Fails for values with which a pod would not start, and that the schema cannot express. */}}
{{- define "braid.check" -}}
{{- $v := .Values -}}
{{- $managed := "name|data-dir|wal-dir|config-file|force-new-cluster|join[a-z-]*|region-replicas|listen-(client|peer|metrics)-urls|advertise-client-urls|initial-(cluster|advertise)[a-z-]*" -}}
{{- range $v.extraArgs -}}
  {{- if regexMatch (printf "^--((%s)(=|$)|discovery-(srv|token|endpoints)=.)" $managed) . -}}
    {{- fail (printf "extraArgs cannot hold %s: the chart manages that flag" .) -}}
  {{- else if not (regexMatch `^--[^\s=]+(=|$)` .) -}}
    {{- fail (printf "extraArgs cannot hold %q: write --flag=value" .) -}}
  {{- end -}}
{{- end -}}
{{- /* A flag overrides its variable. */ -}}
{{- $flags := printf "%s\n%s" (include "braid.nodeFlags" .) (toYaml $v.extraArgs) -}}
{{- range $v.extraEnv -}}
  {{- $flag := trimPrefix "ETCD_" .name | lower | replace "_" "-" -}}
  {{- if or (has .name (list "POD" "ZONE")) (and (hasPrefix "ETCD_" .name) (or (regexMatch (printf "^(%s)$" $managed) $flag) (regexMatch (printf `(?m)^- ["']?--%s(=|$)` (regexQuoteMeta $flag)) $flags))) -}}
    {{- fail (printf "extraEnv cannot hold %s: the chart or extraArgs sets that" .name) -}}
  {{- end -}}
{{- end -}}
{{- range $v.extraVolumes -}}
  {{- if regexMatch "^(data|pod|set|account|(client|peer)-tls|standby-(ca|cert|password))$" .name -}}
    {{- fail (printf "extraVolumes cannot hold %s: the chart has a volume of that name" .name) -}}
  {{- end -}}
{{- end -}}
{{- $service := $v.service | default dict }}{{ $type := $service.type | default "ClusterIP" -}}
{{- range $field, $value := $service -}}
  {{- if and $value (has $field (list "loadBalancerClass" "loadBalancerSourceRanges" "loadBalancerIP")) (ne $type "LoadBalancer") -}}
    {{- fail (printf "service.%s needs service.type=LoadBalancer" $field) -}}
  {{- else if and $value (has $field (list "nodePort" "externalTrafficPolicy")) (eq $type "ClusterIP") -}}
    {{- fail (printf "service.%s needs service.type=NodePort or LoadBalancer" $field) -}}
  {{- end -}}
{{- end -}}
{{- $retention := include "braid.text" $v.autoCompactionRetention -}}
{{- if not (regexMatch `^\d{1,18}$` $retention) }}{{ include "braid.checkDuration" (list "autoCompactionRetention" $retention) }}{{ end -}}
{{- if and (include "braid.usesIssuer" .) ($v.tls.certManager).issuerRef (not ($v.tls.certManager).issuerRef.name) -}}
  {{- fail "tls.certManager.issuerRef needs a name" -}}
{{- end -}}
{{- if and ($v.standby).endpoints (regexMatch "--region-split-keys=." (join " " $v.extraArgs)) -}}
  {{- fail "a standby is one group, so extraArgs cannot hold --region-split-keys" -}}
{{- end -}}
{{- if and (eq $v.zones.source "node") (eq (include "braid.account" .) `"default"`) -}}
  {{- fail "zones.source=node needs a serviceAccount.name, or every pod of the namespace could read nodes" -}}
{{- end -}}
{{- /* An upgrade only warns: the values may have been in use for long. */ -}}
{{- with and .Release.IsInstall (include "braid.unprotected" . | trim) }}{{ fail . }}{{ end -}}
{{- end -}}

{{/* Takes a value's name and its text, and accepts what braid's flags do. */}}
{{- define "braid.checkDuration" -}}
{{- $seconds := dict "ns" 1e-9 "us" 1e-6 "µs" 1e-6 "μs" 1e-6 "ms" 1e-3 "s" 1 "m" 60 "h" 3600 -}}
{{- range $unit, $length := dict "sec" 1 "second" 1 "min" 60 "minute" 60 "hr" 3600 "hour" 3600 "d" 86400 "day" 86400 "w" 604800 "week" 604800 -}}
  {{- $seconds = merge $seconds (dict $unit $length (print $unit "s") $length) -}}
{{- end -}}
{{- $term := `(\d+\.?\d*|\.\d+) *(\pL+) *` -}}
{{- $text := last . | trim }}{{ $sum := 0 -}}
{{- $valid := regexMatch (printf "^(0|(%s)+)$" $term) $text -}}
{{- range regexFindAll $term $text -1 -}}
  {{- $length := get $seconds (regexFind `\pL+` .) -}}
  {{- $valid = and $valid $length -}}
  {{- $sum = addf $sum (mulf (regexFind `[\d.]+` .) $length) -}}
{{- end -}}
{{- if or (not $valid) (gt (float64 $sum) 9223372036.0) -}}
  {{- fail (printf "%s is %q, but must be a duration below 292 years, such as 30m, 1h30m or 7d" (first .) (last .)) -}}
{{- end -}}
{{- end -}}

{{- define "braid.usesIssuer" -}}
{{- range list .Values.tls.client .Values.tls.peer }}{{ if and .enabled (not .secretName) }}true{{ end }}{{ end -}}
{{- end -}}

{{/* One line for each value that promises a protection which is off. */}}
{{- define "braid.unprotected" -}}
{{- $v := .Values -}}
{{- range $side := list "client" "peer" }}
{{- $tls := get $v.tls $side }}
{{- if and $tls.secretName (not $tls.enabled) }}
tls.{{ $side }}.secretName has no effect without tls.{{ $side }}.enabled: {{ $side }}s use plaintext.
{{- end }}
{{- end }}
{{- if and ($v.tls.certManager).issuerRef (not $v.tls.client.enabled) (not $v.tls.peer.enabled) }}
tls.certManager.issuerRef has no effect without tls.client.enabled or tls.peer.enabled: clients and peers use plaintext.
{{- end }}
{{- if and (or ($v.backup).destination ($v.backup).claimName) (not ($v.backup).enabled) }}
backup has no effect without backup.enabled: nothing is backed up.
{{- end }}
{{- if and (or ($v.networkPolicy).clientsFrom ($v.networkPolicy).metricsFrom) (not ($v.networkPolicy).enabled) }}
networkPolicy has no effect without networkPolicy.enabled: every pod can connect.
{{- end }}
{{- if or ($v.standby).caSecret ($v.standby).certSecret }}
{{- range $v.standby.endpoints }}
{{- if hasPrefix "http://" . }}
standby's Secrets have no effect on {{ . }}, which is plaintext.
{{- end }}
{{- else }}
standby has no effect without standby.endpoints: the cluster follows no other.
{{- end }}
{{- end }}
{{- end -}}

{{/* One line for each value that has no effect, or should not stay. */}}
{{- define "braid.warnings" -}}
{{- $v := .Values }}{{ $m := $v.monitoring }}{{ $backup := $v.backup | default dict -}}
{{- include "braid.unprotected" . }}
{{- $issuer := include "braid.usesIssuer" . }}
{{- $budget := and $v.podDisruptionBudget.enabled (gt (int $v.replicas) 1) }}
{{- /* Each entry is a value, whether it differs from its default, what it needs, and whether that holds. */}}
{{- range list
  (list "tls.client.clientCertAuth" (not $v.tls.client.clientCertAuth) "tls.client.enabled" $v.tls.client.enabled)
  (list "tls.certManager.issuerRef" (and ($v.tls.certManager).issuerRef (or $v.tls.client.enabled $v.tls.peer.enabled)) "an enabled side that names no Secret" $issuer)
  (list "tls.certManager.dnsNames" ($v.tls.certManager).dnsNames "a client certificate from cert-manager" (and $v.tls.client.enabled (not $v.tls.client.secretName)))
  (list "clusterDomain" (ne (toString $v.clusterDomain) "cluster.local") "certificates from cert-manager" $issuer)
  (list "auth.user" (ne (toString $v.auth.user) "root") "auth.passwordSecret" $v.auth.passwordSecret)
  (list "backup.user" (and $backup.enabled $backup.user) "backup.passwordSecret" $backup.passwordSecret)
  (list "zones.label" (ne (toString $v.zones.label) "topology.kubernetes.io/zone") "a zones.source" (ne $v.zones.source "none"))
  (list "zones.whenUnsatisfiable" (eq (toString $v.zones.whenUnsatisfiable) "DoNotSchedule") "a zones.source" (ne $v.zones.source "none"))
  (list "podDisruptionBudget.maxUnavailable" $v.podDisruptionBudget.maxUnavailable "podDisruptionBudget.enabled and several members" $budget)
  (list "serviceAccount.annotations" ($v.serviceAccount).annotations "serviceAccount.create" (dig "create" true ($v.serviceAccount | default dict)))
  (list "monitoring.podMonitor" (or $m.podMonitor.labels (ne (toString $m.podMonitor.interval) "15s")) "monitoring.podMonitor.enabled" $m.podMonitor.enabled)
  (list "monitoring.prometheusRule" (or $m.prometheusRule.labels $m.prometheusRule.runbookBaseUrl) "monitoring.prometheusRule.enabled" $m.prometheusRule.enabled)
  (list "monitoring.dashboard" (omit ($m.dashboard.labels | default dict) "grafana_dashboard") "monitoring.dashboard.enabled" $m.dashboard.enabled)
  (list "backup" (omit $backup "enabled" "resources" | values | compact) "backup.enabled" (or $backup.enabled $backup.destination $backup.claimName))
}}
{{- if and (index . 1) (not (index . 3)) }}
{{ index . 0 }} has no effect without {{ index . 2 }}.
{{- end }}
{{- end }}
{{- if and (eq $v.zones.source "pod") (not (regexMatch `^topology\.kubernetes\.io/(zone|region)$` $v.zones.label)) (not (hasKey ($v.podLabels | default dict) $v.zones.label)) }}
zones.label is not one that Kubernetes copies to pods, so members have no zone without zones.source=node.
{{- end }}
{{- $common := include "braid.labels" . | fromYaml }}
{{- range list
  (list "podLabels" $v.podLabels (include "braid.selector" . | fromYaml))
  (list "service.labels" ($v.service).labels $common)
  (list "monitoring.podMonitor.labels" $m.podMonitor.labels $common)
  (list "monitoring.prometheusRule.labels" $m.prometheusRule.labels $common)
  (list "monitoring.dashboard.labels" $m.dashboard.labels $common)
}}
{{- $name := first . }}{{ $own := last . }}
{{- range $key, $value := index . 1 }}
{{- if and (hasKey $own $key) (ne $value (get $own $key)) }}
{{ $name }} has no effect on {{ $key }}, which the chart sets.
{{- end }}
{{- end }}
{{- end }}
{{- $flags := include "braid.nodeFlags" . }}
{{- range $v.extraArgs }}
{{- $flag := splitList "=" . | first }}
{{- if regexMatch (printf `(?m)^- "?%s(=|$)` (regexQuoteMeta $flag)) $flags }}
extraArgs overrides {{ $flag }}, which the chart sets from other values.
{{- end }}
{{- end }}
{{- if ($v.upgrade).allowUnready }}
upgrade.allowUnready lets upgrades restart pods while others are down. Unset it after the repair.
{{- end }}
{{- end -}}
