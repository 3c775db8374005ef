# Turns on users. Add a key for their tokens, and then list this file in kustomization.yaml:
#
#   echo "users-token-keys=$(openssl rand -base64 32)" >>secrets/api.env
apiVersion: apps/v1
kind: Deployment
metadata:
  name: notifyq-api
spec:
  template:
    spec:
      containers:
        - name: api
          env:
            - {name: USERS, value: "true"}
            - {name: PUBLIC_URL, value: "https://notify.shop.example"}
            - name: USERS_TOKEN_KEYS
              valueFrom: {secretKeyRef: {name: notifyq-api, key: users-token-keys}}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: notifyq-worker
spec:
  template:
    spec:
      containers:
        - name: worker
          env:
            - {name: USERS, value: "true"}
            - {name: PUBLIC_URL, value: "https://notify.shop.example"}
            - {name: RESTORE_EVENTS, value: "true"} # as on the API, because workers apply the notices from SQL
            - {name: DATABASE_POOL_MAX, value: "10"} # the worker reads users through this pool
