# One outbox on Kubernetes: the schema, and two workers that share the work. Replace the words in
# capitals, the image, the group and the sink.
---
apiVersion: v1
kind: Secret
metadata:
  name: outbox
  labels: {app.kubernetes.io/name: outbox}
stringData:
  # The role of a worker: https://github.com/outbox/outbox/blob/main/docs/roles.md#worker
  database-url: postgres://outbox_worker:PASSWORD@db.example.com/billing?sslmode=verify-full
  # The owner of the schema, for migrations only.
  migrate-url: postgres://billing_owner:PASSWORD@db.example.com/billing?sslmode=verify-full
---
# A job cannot be changed: delete it before another version is applied. Workers that start before
# it has ended exit, and are started again.
apiVersion: batch/v1
kind: Job
metadata:
  name: outbox-migrate
  labels: {app.kubernetes.io/name: outbox-migrate}
spec:
  backoffLimit: 4
  ttlSecondsAfterFinished: 86400
  template:
    metadata:
      labels: {app.kubernetes.io/name: outbox-migrate}
    spec:
      restartPolicy: Never
      automountServiceAccountToken: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        seccompProfile: {type: RuntimeDefault}
      containers:
        - name: migrate
          image: registry.example.com/outbox:TAG
          args: [migrate, up]
          env:
            - name: OUTBOX_DATABASE_URL
              valueFrom: {secretKeyRef: {name: outbox, key: migrate-url}}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          resources:
            requests: {cpu: 50m, memory: 64Mi}
            limits: {memory: 256Mi}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: outbox
  labels: {app.kubernetes.io/name: outbox}
spec:
  replicas: 2 # each takes a share of the 64 partitions, and takes over if another fails
  strategy:
    type: RollingUpdate # old and new may run at once, as long as they have the same sink
    rollingUpdate: {maxSurge: 1, maxUnavailable: 0} # a new replica starts before an old one stops
  selector:
    matchLabels: {app.kubernetes.io/name: outbox}
  template:
    metadata:
      labels: {app.kubernetes.io/name: outbox}
      annotations:
        # For a Prometheus that discovers pods by their annotations. If one job scrapes all pods,
        # set the label job from app.kubernetes.io/name.
        prometheus.io/scrape: "true"
        prometheus.io/port: "9090"
        prometheus.io/path: /metrics
    spec:
      terminationGracePeriodSeconds: 60 # --shutdown-grace, and up to 20 s to mark what was delivered
      automountServiceAccountToken: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        seccompProfile: {type: RuntimeDefault}
      topologySpreadConstraints: # replicas on one node go down together
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {app.kubernetes.io/name: outbox}
      containers:
        - name: outbox
          image: registry.example.com/outbox:TAG
          args:
            - run
            # Choose the name before the first start. To add or change it, see
            # https://github.com/outbox/outbox/blob/main/deploy/README.md
            - --group=relay
            - --sink=https://example.com/events
            - --shutdown-grace=30s
            - --admin-addr=0.0.0.0:9090 # without a host, probes could not reach it
            - --log-format=json
          env:
            - name: OUTBOX_DATABASE_URL
              valueFrom: {secretKeyRef: {name: outbox, key: database-url}}
            - {name: GOMEMLIMIT, value: 512MiB} # without it, garbage doubles the peak of large events
          ports:
            - {name: admin, containerPort: 9090}
          # /livez does not query the database, so a database outage restarts no worker.
          livenessProbe:
            httpGet: {path: /livez, port: admin}
            periodSeconds: 10
            timeoutSeconds: 3
            failureThreshold: 6
          # A worker is ready while it delivers or stands by, and the database responds. Readiness
          # paces a rollout; no traffic depends on it.
          readinessProbe:
            httpGet: {path: /readyz, port: admin}
            periodSeconds: 5
            timeoutSeconds: 3
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          resources:
            requests: {cpu: 100m, memory: 64Mi}
            # Events of the largest size, 256 MiB of JSON, take about 800 MiB with this GOMEMLIMIT
            # and one sink. If large events are common, raise the request too. If your events are
            # smaller, lower the limit together with GOMEMLIMIT. See
            # https://github.com/outbox/outbox/blob/main/docs/limits.md#memory
            limits: {memory: 1536Mi}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: outbox
  labels: {app.kubernetes.io/name: outbox}
spec:
  minAvailable: 1
  selector:
    matchLabels: {app.kubernetes.io/name: outbox}
# With the Prometheus operator, instead of the annotations. The job is then namespace/outbox, so
# each group has its own job.
# ---
# apiVersion: monitoring.coreos.com/v1
# kind: PodMonitor
# metadata:
#   name: outbox
# spec:
#   selector:
#     matchLabels: {app.kubernetes.io/name: outbox}
#   podMetricsEndpoints:
#     - port: admin
#       path: /metrics
