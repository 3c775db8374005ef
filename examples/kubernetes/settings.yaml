# Each variable is added, or merged with the base's variable of that name. See docs/reference/settings.md.
#
# A variable cannot have both a value and a secret. To switch between them, set the other field to null:
#
#   - {name: WEBHOOK_URL, value: "https://shop.example.com/hooks", valueFrom: null}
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
            - {name: PROVIDER, value: http} # as on the workers
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: notifyq-worker
spec:
  replicas: 2
  template:
    spec:
      containers:
        - name: worker
          env:
            - {name: PROVIDER, value: http}
            # Only these recipients get messages. In production, write {name: ALLOWED_RECIPIENTS, $patch: delete}.
            - {name: ALLOWED_RECIPIENTS, value: "@staging.shop.example"}
            - {name: PROVIDER_SMS_ALLOWED_RECIPIENTS, value: "+44"} # the countries that you serve
            # If your webhook is a Service in this cluster, allow the cluster's range of Service addresses:
            # - {name: WEBHOOK_ALLOW_CIDRS, value: 10.96.0.0/12} # on GKE, 34.118.224.0/20 by default
