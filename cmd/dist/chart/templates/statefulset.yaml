{{- include "braid.check" . }}
{{- $name := include "braid.name" . }}
{{- $zones := .Values.zones }}
{{- $standbySecrets := dict }}
{{- if (.Values.standby).endpoints }}
{{- $standbySecrets = dict "ca" .Values.standby.caSecret "cert" .Values.standby.certSecret "password" .Values.auth.passwordSecret }}
{{- end }}
{{- /* Tools that only render the chart do not show its notes. */ -}}
{{- range include "braid.warnings" . | splitList "\n" | compact -}}
# WARNING: {{ . }}
{{ end -}}
# The pod template does not mention replicas, so scaling restarts no member.
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "braid.labels" . | nindent 4 }}
data:
  replicas: {{ .Values.replicas | quote }}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "braid.labels" . | nindent 4 }}
spec:
  serviceName: {{ $name }}-peers
  replicas: {{ .Values.replicas }}
  # No member is ready without a quorum, so they cannot start one after another.
  podManagementPolicy: Parallel
  {{- if include "braid.staged" . }}
  # Only the highest pod gets a new revision, until the rollout Job lowers the partition.
  updateStrategy:
    type: RollingUpdate
    rollingUpdate: {partition: {{ sub .Values.replicas 1 }}}
  {{- end }}
  minReadySeconds: 5
  selector:
    matchLabels: {{- include "braid.selector" . | nindent 6 }}
  template:
    metadata:
      labels: {{- merge (include "braid.selector" . | fromYaml) .Values.podLabels | toYaml | nindent 8 }}
      {{- with .Values.podAnnotations }}
      annotations: {{- toYaml . | nindent 8 }}
      {{- end }}
    spec:
      {{- include "braid.pod" . | nindent 6 }}
      serviceAccountName: {{ include "braid.account" . }}
      {{- $members := dict "matchLabels" (include "braid.selector" . | fromYaml) }}
      {{- $affinity := .Values.affinity | default dict | deepCopy }}
      {{- $apart := $affinity.podAntiAffinity | default dict }}
      {{- $term := dict "topologyKey" "kubernetes.io/hostname" "labelSelector" $members }}
      {{- $rule := "requiredDuringSchedulingIgnoredDuringExecution" }}
      {{- if ne .Values.antiAffinity "required" }}
      {{- $rule = "preferredDuringSchedulingIgnoredDuringExecution" }}
      {{- $term = dict "weight" 100 "podAffinityTerm" $term }}
      {{- end }}
      {{- $apart = set $apart $rule (prepend (get $apart $rule | default list) $term) }}
      affinity: {{- set $affinity "podAntiAffinity" $apart | toYaml | nindent 8 }}
      {{- $spread := .Values.topologySpreadConstraints | default list }}
      {{- if ne $zones.source "none" }}
      {{- $spread = prepend $spread (dict "maxSkew" 1 "topologyKey" $zones.label "whenUnsatisfiable" $zones.whenUnsatisfiable "labelSelector" $members) }}
      {{- end }}
      {{- with $spread }}
      topologySpreadConstraints: {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- if eq $zones.source "node" }}
      initContainers:
        # Only this container gets the service account's token.
        - name: zone
          {{- include "braid.container" . | nindent 10 }}
          args: [statefulset, zone, $(NODE), {{ quote $zones.label }}, /run/braid/zone]
          env:
            - name: NODE
              valueFrom: {fieldRef: {fieldPath: spec.nodeName}}
          resources: {{- toYaml .Values.resources | nindent 12 }}
          volumeMounts:
            - {name: pod, mountPath: /run/braid}
            - {name: account, mountPath: /var/run/secrets/kubernetes.io/serviceaccount, readOnly: true}
      {{- end }}
      containers:
        - name: braid
          {{- include "braid.container" . | nindent 10 }}
          env:
            - name: POD
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            {{- if eq $zones.source "pod" }}
            - name: ZONE
              valueFrom: {fieldRef: {fieldPath: {{ printf "metadata.labels['%s']" $zones.label | quote }}}}
            {{- end }}
            {{- include "braid.clientEnv" (dict "root" . "pods" (list "$(POD)")) | nindent 12 }}
            {{- with .Values.extraEnv }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
          {{- with .Values.extraEnvFrom }}
          envFrom: {{- toYaml . | nindent 12 }}
          {{- end }}
          args:
            - statefulset
            - start
            - --pod-dir=/run/braid
            - --replicas-file=/etc/braid/set/replicas
            {{- if eq $zones.source "node" }}
            - --zone-file=/run/braid/zone
            {{- end }}
            - --
            {{- include "braid.nodeFlags" . | nindent 12 }}
            {{- range .Values.extraArgs }}
            - {{ quote . }}
            {{- end }}
          ports:
            - {name: client, containerPort: 2379}
            - {name: peer, containerPort: 2380}
            - {name: metrics, containerPort: 2381}
          # Passes without a quorum, and while the pod waits to join or repairs its data: a restart would not help.
          livenessProbe:
            httpGet: {path: /livez, port: metrics}
            timeoutSeconds: 10
            failureThreshold: 6
          # Fails until the member has caught up, which holds back rolling updates and evictions.
          # /health would take every pod out of the Service when one region has no quorum.
          readinessProbe:
            httpGet: {path: /readyz, port: metrics}
            periodSeconds: 5
            timeoutSeconds: 5
          resources: {{- toYaml .Values.resources | nindent 12 }}
          volumeMounts:
            - {name: data, mountPath: /var/lib/braid}
            - {name: pod, mountPath: /run/braid}
            - {name: set, mountPath: /etc/braid/set, readOnly: true}
            {{- range list "client" "peer" }}
            {{- if (get $.Values.tls .).enabled }}
            - {name: {{ . }}-tls, mountPath: /etc/braid/{{ . }}, readOnly: true}
            {{- end }}
            {{- end }}
            {{- range $use, $secret := $standbySecrets }}
            {{- if $secret }}
            - {name: standby-{{ $use }}, mountPath: /etc/braid/standby-{{ $use }}, readOnly: true}
            {{- end }}
            {{- end }}
            {{- with .Values.extraVolumeMounts }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
      volumes:
        - {name: pod, emptyDir: {}}
        - {name: set, configMap: {name: {{ $name }}}}
        {{- range list "client" "peer" }}
        {{- if (get $.Values.tls .).enabled }}
        - {name: {{ . }}-tls, secret: {secretName: {{ include "braid.secret" (list $ .) }}}}
        {{- end }}
        {{- end }}
        {{- if eq $zones.source "node" }}
        {{- include "braid.accountVolume" . | nindent 8 }}
        {{- end }}
        {{- range $use, $secret := $standbySecrets }}
        {{- if $secret }}
        - {name: standby-{{ $use }}, secret: {secretName: {{ quote $secret }}}}
        {{- end }}
        {{- end }}
        {{- with .Values.extraVolumes }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.persistence.storageClass }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests: {storage: {{ quote .Values.persistence.size }}}
