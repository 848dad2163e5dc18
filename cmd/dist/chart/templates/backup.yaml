{{- if (.Values.backup).enabled }}
{{- $name := include "braid.name" . }}
{{- $backup := .Values.backup }}
{{- if eq (empty $backup.destination) (empty $backup.claimName) }}
{{- fail "backup.enabled needs either backup.destination or backup.claimName" }}
{{- else if and $backup.claimName $backup.s3Endpoint }}
{{- fail "backup.s3Endpoint needs backup.destination, not backup.claimName" }}
{{- end }}
{{- $pods := list }}
{{- range until (min .Values.replicas 3 | int) }}
{{- $pods = append $pods (printf "%s-%d" $name .) }}
{{- end }}
{{- $auth := .Values.auth }}
{{- with $backup.passwordSecret }}
{{- $auth = dict "user" ($backup.user | default "backup") "passwordSecret" . }}
{{- end }}
{{- $selector := include "braid.componentSelector" (list . "backup") -}}
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ $name }}-backup
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "braid.labels" . | nindent 4 }}
spec:
  replicas: 1
  # A repository has one writer.
  strategy: {type: Recreate}
  minReadySeconds: 5
  selector:
    matchLabels: {{- $selector | nindent 6 }}
  template:
    metadata:
      labels: {{- merge (fromYaml $selector) .Values.podLabels | toYaml | nindent 8 }}
      {{- with .Values.podAnnotations }}
      annotations: {{- toYaml . | nindent 8 }}
      {{- end }}
    spec:
      {{- include "braid.helperPod" . | nindent 6 }}
      serviceAccountName: {{ include "braid.account" . }}
      containers:
        - name: backup
          {{- include "braid.container" . | nindent 10 }}
          args:
            - backup
            - {{ $backup.destination | default "/backup/repository" | quote }}
            - --continuous
            - --work-dir=/var/lib/braid
            - --listen-metrics=0.0.0.0:2381
            {{- with $backup.s3Endpoint }}
            - {{ print "--s3-endpoint=" . | quote }}
            {{- end }}
            {{- range $backup.encryptTo }}
            - {{ print "--encrypt-to=" . | quote }}
            {{- end }}
            {{- /* The number 0 keeps everything, so it must not count as unset. */}}
            {{- with include "braid.text" (dig "retention" "" $backup) }}
            {{- include "braid.checkDuration" (list "backup.retention" .) }}
            - {{ print "--retention=" . | quote }}
            {{- end }}
            {{- range $backup.extraArgs }}
            - {{ quote . }}
            {{- end }}
          env:
            {{- include "braid.clientEnv" (dict "root" . "pods" $pods "auth" $auth) | nindent 12 }}
            {{- with $backup.extraEnv }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
          {{- with $backup.credentialsSecret }}
          envFrom: [{secretRef: {name: {{ quote . }}}}]
          {{- end }}
          ports:
            - {name: metrics, containerPort: 2381}
          readinessProbe:
            httpGet: {path: /metrics, port: metrics}
            timeoutSeconds: 5
          {{- with $backup.resources }}
          resources: {{- toYaml . | nindent 12 }}
          {{- end }}
          volumeMounts:
            - {name: work, mountPath: /var/lib/braid}
            {{- if $backup.claimName }}
            - {name: backup, mountPath: /backup}
            {{- end }}
            {{- if .Values.tls.client.enabled }}
            - {name: client-tls, mountPath: /etc/braid/client, readOnly: true}
            {{- end }}
            {{- with $backup.extraVolumeMounts }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
      volumes:
        - {name: work, emptyDir: {}}
        {{- with $backup.claimName }}
        - {name: backup, persistentVolumeClaim: {claimName: {{ quote . }}}}
        {{- end }}
        {{- if .Values.tls.client.enabled }}
        - {name: client-tls, secret: {secretName: {{ include "braid.secret" (list . "client") }}}}
        {{- end }}
        {{- with $backup.extraVolumes }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
{{- end }}
