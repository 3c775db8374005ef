# The API, the workers and the migration of one release. Change them with an overlay, as README.md describes.
# With USERS=true, also set the variables in examples/kubernetes/users.yaml.
#
# They require PostgreSQL, the image in your registry, and these objects:
#
#   secret notifyq-database    url: postgres://…?sslmode=verify-full&sslrootcert=/etc/notifyq/ca.crt
#   secret notifyq-migration   url: the schema owner's connection string
#   secret notifyq-api         keys: key::scope+scope,key:*:scope+scope,…
#   secret notifyq-worker      provider-url, webhook-url, webhook-secret
#   config map notifyq-ca      ca.crt: the CA certificate for the database
#
# Startup order does not matter. The Job waits for the database, and the other pods become ready once the schema is current.
apiVersion: batch/v1
kind: Job
metadata:
  # A Job is immutable, so each image tag needs its own name. Kubernetes warns about dots in a name.
  name: notifyq-migrate-0-10-0
  labels: {app.kubernetes.io/name: notifyq, app.kubernetes.io/component: migrate}
spec:
  backoffLimit: 6
  ttlSecondsAfterFinished: 86400
  template:
    metadata:
      labels: {app.kubernetes.io/name: notifyq, app.kubernetes.io/component: migrate}
    spec:
      restartPolicy: Never
      automountServiceAccountToken: false
      enableServiceLinks: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        seccompProfile: {type: RuntimeDefault}
      containers:
        - name: migrate
          image: registry.example.com/notifyq:0.10.0
          command: [/notifyq-api, migrate, up]
          env:
            - name: DATABASE_URL
              valueFrom: {secretKeyRef: {name: notifyq-migration, key: url}}
            # Grants access to the role in notifyq-database. Omit this if both URLs use the same role.
            - {name: DATABASE_GRANT_TO, value: notifyq_app}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          resources:
            requests: {cpu: 50m, memory: 32Mi}
            limits: {memory: 128Mi}
          volumeMounts:
            - {name: ca, mountPath: /etc/notifyq, readOnly: true}
      volumes:
        - name: ca
          configMap: {name: notifyq-ca}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: notifyq-api
  labels: {app.kubernetes.io/name: notifyq, app.kubernetes.io/component: api}
spec:
  replicas: 2
  selector:
    matchLabels: {app.kubernetes.io/name: notifyq, app.kubernetes.io/component: api}
  strategy:
    rollingUpdate: {maxUnavailable: 0, maxSurge: 1}
  template:
    metadata:
      labels: {app.kubernetes.io/name: notifyq, app.kubernetes.io/component: api}
    spec:
      # 5 s for preStop, 10 s for running requests, and a 5 s margin.
      terminationGracePeriodSeconds: 25
      automountServiceAccountToken: false
      enableServiceLinks: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        seccompProfile: {type: RuntimeDefault}
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {app.kubernetes.io/name: notifyq, app.kubernetes.io/component: api}
      containers:
        - name: api
          image: registry.example.com/notifyq:0.10.0
          command: [/notifyq-api]
          env:
            - name: DATABASE_URL
              valueFrom: {secretKeyRef: {name: notifyq-database, key: url}}
            - name: API_KEYS
              valueFrom: {secretKeyRef: {name: notifyq-api, key: keys}}
            - {name: HOST, value: 0.0.0.0}
            - {name: PORT, value: "3000"}
            - {name: METRICS_PORT, value: "9090"} # this port needs no API key, so the Service does not expose it
            - {name: DOCS, value: "false"}
            - {name: PROVIDER, value: http} # as on the workers, so that the API can validate jobs; it needs no credentials
            # A restore replays these events.
            - {name: REPORT_EVENTS, value: "true"}
            - {name: RESTORE_EVENTS, value: "true"}
            - {name: GOMEMLIMIT, value: 450MiB} # slightly below the container's memory limit
          ports:
            - {name: http, containerPort: 3000}
            - {name: metrics, containerPort: 9090}
          # Liveness ignores the database, because a restart does not fix a database outage.
          livenessProbe:
            httpGet: {path: /livez, port: http}
            periodSeconds: 10
            timeoutSeconds: 3
            failureThreshold: 6
          # The timeout must exceed the 1.5 s that /readyz waits for the database.
          readinessProbe:
            httpGet: {path: /readyz, port: http}
            periodSeconds: 5
            timeoutSeconds: 3
            failureThreshold: 2
          lifecycle:
            # Keeps serving until the Service stops routing to this pod. The sleep action requires Kubernetes 1.30; the
            # image has no sleep command.
            preStop: {sleep: {seconds: 5}}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          resources:
            requests: {cpu: 200m, memory: 96Mi}
            limits: {memory: 512Mi}
          volumeMounts:
            - {name: ca, mountPath: /etc/notifyq, readOnly: true}
      volumes:
        - name: ca
          configMap: {name: notifyq-ca}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: notifyq-worker
  labels: {app.kubernetes.io/name: notifyq, app.kubernetes.io/component: worker}
spec:
  replicas: 3
  selector:
    matchLabels: {app.kubernetes.io/name: notifyq, app.kubernetes.io/component: worker}
  strategy:
    rollingUpdate: {maxUnavailable: 0, maxSurge: 1}
  template:
    metadata:
      labels: {app.kubernetes.io/name: notifyq, app.kubernetes.io/component: worker}
    spec:
      # At least WORKER_SHUTDOWN_TIMEOUT_MS plus 5 s, or attempts can be interrupted and repeated.
      terminationGracePeriodSeconds: 30
      automountServiceAccountToken: false
      enableServiceLinks: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        seccompProfile: {type: RuntimeDefault}
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {app.kubernetes.io/name: notifyq, app.kubernetes.io/component: worker}
      containers:
        - name: worker
          image: registry.example.com/notifyq:0.10.0
          command: [/notifyq-worker]
          env:
            - name: DATABASE_URL
              valueFrom: {secretKeyRef: {name: notifyq-database, key: url}}
            - {name: DATABASE_POOL_MAX, value: "3"} # plus 1 for health checks, 3 for sending, 1 for the rate limit and 2 for webhooks
            - {name: HOST, value: 0.0.0.0}
            - {name: PORT, value: "3000"}
            - {name: WORKER_CONCURRENCY, value: "20"}
            - {name: WORKER_SHUTDOWN_TIMEOUT_MS, value: "15000"}
            - {name: PROVIDER, value: http}
            - name: PROVIDER_URL
              valueFrom: {secretKeyRef: {name: notifyq-worker, key: provider-url}}
            # If this URL is a Service or has another private address, also list its range in WEBHOOK_ALLOW_CIDRS.
            - name: WEBHOOK_URL
              valueFrom: {secretKeyRef: {name: notifyq-worker, key: webhook-url}}
            - name: WEBHOOK_SECRET
              valueFrom: {secretKeyRef: {name: notifyq-worker, key: webhook-secret}}
            - {name: REQUEST_EVENTS, value: "true"} # for restores
            # Only these recipients get messages. Set your own domain, and remove this setting only in production.
            - {name: ALLOWED_RECIPIENTS, value: "@shop.example"}
            - {name: PROVIDER_SMS_ALLOWED_RECIPIENTS, value: "+44,+49"} # the countries that you serve
            - {name: RATE_LIMIT_MAX, value: "20"}
            - {name: RATE_LIMIT_RESERVE, value: "5"}
            # See docs/guides/personal-data.md#delete-old-data. AUDIT_RETENTION_DAYS also needs a grant.
            - {name: RETENTION_DAYS, value: "90"}
            - {name: EVENT_RETENTION_DAYS, value: "30"}
            - {name: PARKED_EVENT_RETENTION_DAYS, value: "90"}
            - {name: GOMEMLIMIT, value: 230MiB}
          ports:
            - {name: http, containerPort: 3000}
          livenessProbe:
            httpGet: {path: /livez, port: http}
            periodSeconds: 10
            timeoutSeconds: 3
            failureThreshold: 6
          # Makes a rollout wait until the new worker is ready.
          readinessProbe:
            httpGet: {path: /readyz, port: http}
            periodSeconds: 5
            timeoutSeconds: 3
            failureThreshold: 2
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          resources:
            requests: {cpu: 200m, memory: 64Mi}
            limits: {memory: 256Mi}
          volumeMounts:
            - {name: ca, mountPath: /etc/notifyq, readOnly: true}
      volumes:
        - name: ca
          configMap: {name: notifyq-ca}
---
# Workers need no Service. At an ingress, expose only the routes that clients need. The health checks are unauthenticated.
apiVersion: v1
kind: Service
metadata:
  name: notifyq-api
  labels: {app.kubernetes.io/name: notifyq, app.kubernetes.io/component: api}
spec:
  selector: {app.kubernetes.io/name: notifyq, app.kubernetes.io/component: api}
  ports:
    - {name: http, port: 80, targetPort: http}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: notifyq-api
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app.kubernetes.io/name: notifyq, app.kubernetes.io/component: api}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: notifyq-worker
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app.kubernetes.io/name: notifyq, app.kubernetes.io/component: worker}
