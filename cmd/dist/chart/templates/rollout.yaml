{{- if include "braid.staged" . }}
{{- $name := include "braid.name" . }}
{{- $rollout := printf "%s-rollout" $name }}
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ $rollout }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "braid.labels" . | nindent 4 }}
automountServiceAccountToken: false
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ $rollout }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "braid.labels" . | nindent 4 }}
rules:
  - {apiGroups: [apps], resources: [statefulsets], resourceNames: [{{ $name }}], verbs: [get, patch]}
  - {apiGroups: [""], resources: [pods], verbs: [get]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ $rollout }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "braid.labels" . | nindent 4 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $rollout }}}
subjects:
  - {kind: ServiceAccount, name: {{ $rollout }}, namespace: {{ .Release.Namespace | quote }}}
---
# Lowers the StatefulSet's partition by one pod at a time, and raises it again at the end.
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $rollout }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "braid.labels" . | nindent 4 }}
  annotations:
    helm.sh/hook: post-upgrade,post-rollback
    helm.sh/hook-weight: "1"
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
    helm.sh/hook-output-log-policy: hook-failed
spec:
  backoffLimit: 3
  template:
    metadata:
      labels: {{- merge (include "braid.componentSelector" (list . "rollout") | fromYaml) .Values.podLabels | toYaml | nindent 8 }}
      {{- with .Values.podAnnotations }}
      annotations: {{- toYaml . | nindent 8 }}
      {{- end }}
    spec:
      {{- include "braid.helperPod" . | nindent 6 }}
      serviceAccountName: {{ $rollout }}
      restartPolicy: Never
      containers:
        - name: rollout
          {{- include "braid.container" . | nindent 10 }}
          args: [statefulset, rollout, {{ .Release.Namespace | quote }}, {{ $name }}{{ if (.Values.upgrade).allowUnready }}, --allow-unready{{ end }}]
          resources: {{- toYaml .Values.shrink.resources | nindent 12 }}
          volumeMounts:
            - {name: account, mountPath: /var/run/secrets/kubernetes.io/serviceaccount, readOnly: true}
      volumes:
        {{- include "braid.accountVolume" . | nindent 8 }}
{{- end }}
