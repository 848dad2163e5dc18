{{/* `helm upgrade --reuse-values` gives no default to a value that the installed chart lacks. Templates therefore read
values newer than 0.3 as (.Values.a).b, and repeat their defaults. */}}

{{/* The StatefulSet's name. Member URLs contain it, so it never changes. */}}
{{- define "braid.name" -}}
{{- $name := contains "braid" .Release.Name | ternary .Release.Name (printf "%s-braid" .Release.Name) -}}
{{- if not (regexMatch "^[a-z][a-z0-9-]{0,51}$" $name) -}}
{{- fail (printf "%q cannot name the pods: it must begin with a letter, and have no dot and at most 52 characters" $name) -}}
{{- end -}}
{{- $name -}}
{{- end -}}

{{/* Pods are POD.DOMAIN. */}}
{{- define "braid.domain" -}}
{{ include "braid.name" . }}-peers.{{ .Release.Namespace }}.svc
{{- end -}}

{{- define "braid.clientScheme" -}}{{ ternary "https" "http" .Values.tls.client.enabled }}{{- end -}}

{{- define "braid.labels" -}}
app.kubernetes.io/name: braid
app.kubernetes.io/instance: {{ .Release.Name | quote }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
helm.sh/chart: braid-{{ .Chart.Version | replace "+" "_" }}
{{- end -}}

{{- define "braid.selector" -}}
app.kubernetes.io/name: braid
app.kubernetes.io/instance: {{ .Release.Name | quote }}
app.kubernetes.io/component: member
{{- end -}}

{{/* The labels of a pod that is no member. Takes the root context and a component. */}}
{{- define "braid.componentSelector" -}}
{{- merge (dict "app.kubernetes.io/component" (last .)) (include "braid.selector" (first .) | fromYaml) | toYaml -}}
{{- end -}}

{{- define "braid.account" -}}
{{- $account := .Values.serviceAccount | default dict -}}
{{- $account.name | default (dig "create" true $account | ternary (include "braid.name" .) "default") | quote -}}
{{- end -}}

{{/* The token of a pod's service account, for the one container that needs it. */}}
{{- define "braid.accountVolume" -}}
- name: account
  projected:
    sources:
      - serviceAccountToken: {path: token, expirationSeconds: 600}
      - configMap: {name: kube-root-ca.crt}
{{- end -}}

{{/* Not empty if a Job restarts the pods of an upgrade. */}}
{{- define "braid.staged" -}}
{{- if and (dig "staged" true (.Values.upgrade | default dict)) (gt (int .Values.replicas) 1) }}true{{ end -}}
{{- end -}}

{{- define "braid.image" -}}
{{- $image := .Values.image -}}
{{- $name := printf "%s:%s" (required "set image.repository to where you pushed Braid's image" $image.repository) ($image.tag | default .Chart.AppVersion) -}}
{{- with $image.digest }}{{ $name = printf "%s@%s" $name . }}{{ end -}}
{{- if not (regexMatch `^([^/@\s]+/)?[a-z0-9][a-z0-9._/-]*(:\w[\w.-]*)?(@sha\d+:[0-9a-f]{64,})?$` $name) -}}
{{- fail (printf "%q is not an image's name; image.repository takes no scheme, tag or digest" $name) -}}
{{- end -}}
{{- quote $name -}}
{{- end -}}

{{/* Formats a string or a number. Helm reads numbers as floats, and would print 1e+06. */}}
{{- define "braid.text" -}}{{ kindIs "string" . | ternary . (int64 .) }}{{- end -}}

{{/* Takes the root context and "client" or "peer". */}}
{{- define "braid.secret" -}}
{{- $root := first . }}{{ $side := last . -}}
{{- $named := (get $root.Values.tls $side).secretName -}}
{{- if not (or $named $root.Values.tls.certManager.issuerRef) -}}
{{- fail (printf "tls.%s.enabled needs tls.%s.secretName or tls.certManager.issuerRef" $side $side) -}}
{{- end -}}
{{- $named | default (printf "%s-%s-tls" (include "braid.name" $root) $side) | quote -}}
{{- end -}}

{{/* What all containers share. */}}
{{- define "braid.container" -}}
image: {{ include "braid.image" . }}
imagePullPolicy: {{ .Values.image.pullPolicy }}
securityContext: {{- toYaml .Values.securityContext | nindent 2 }}
terminationMessagePolicy: FallbackToLogsOnError
{{- end -}}

{{/* What all pods share. */}}
{{- define "braid.pod" -}}
automountServiceAccountToken: false
# A Service named etcd would otherwise add ETCD_* variables.
enableServiceLinks: false
securityContext: {{- toYaml .Values.podSecurityContext | nindent 2 }}
{{- with .Values.image.pullSecrets }}
imagePullSecrets:
  {{- range . }}
  - name: {{ quote . }}
  {{- end }}
{{- end }}
{{- with .Values.nodeSelector }}
nodeSelector: {{- toYaml . | nindent 2 }}
{{- end }}
{{- with .Values.tolerations }}
tolerations: {{- toYaml . | nindent 2 }}
{{- end }}
{{- with .Values.priorityClassName }}
priorityClassName: {{ quote . }}
{{- end }}
{{- end -}}

{{/* What pods share that are no members. Only members are kept apart. */}}
{{- define "braid.helperPod" -}}
{{ include "braid.pod" . }}
{{- with (.Values.affinity).nodeAffinity }}
affinity:
  nodeAffinity: {{- toYaml . | nindent 4 }}
{{- end }}
{{- end -}}

{{/* Connects braid's commands, also under kubectl exec. Takes root, the names of pods, whether this is a hook, and any auth in place of the values'. */}}
{{- define "braid.clientEnv" -}}
{{- $root := .root -}}
{{- $auth := .auth | default $root.Values.auth -}}
- name: ETCDCTL_ENDPOINTS
  value: {{ range $i, $pod := .pods }}{{ if $i }},{{ end }}{{ include "braid.clientScheme" $root }}://{{ $pod }}.{{ include "braid.domain" $root }}:2379{{ end }}
{{- if $root.Values.tls.client.enabled }}
- {name: ETCDCTL_CACERT, value: /etc/braid/client/ca.crt}
- {name: ETCDCTL_CERT, value: /etc/braid/client/tls.crt}
- {name: ETCDCTL_KEY, value: /etc/braid/client/tls.key}
{{- end }}
{{- with $auth.passwordSecret }}
- {name: ETCDCTL_USER, value: {{ quote $auth.user }}}
{{- if $.hook }}
{{- /* The Secret may come with the upgrade. Until then the reference stays as text, so braid does not prompt. */}}
- name: PASSWORD
  valueFrom: {secretKeyRef: {name: {{ quote . }}, key: password, optional: true}}
- {name: ETCDCTL_PASSWORD, value: $(PASSWORD)}
{{- else }}
- name: ETCDCTL_PASSWORD
  valueFrom: {secretKeyRef: {name: {{ quote . }}, key: password}}
{{- end }}
{{- end }}
{{- end -}}
