# Changes the migration's Job. If you add imagePullSecrets or DATABASE_SCHEMA to settings.yaml, add them here too.
apiVersion: batch/v1
kind: Job
metadata:
  name: any # kustomization.yaml selects the Job
spec:
  template:
    spec:
      containers:
        - name: migrate
          env:
            - {name: DATABASE_GRANT_TO, value: notifyq_app} # the role in DATABASE_URL
