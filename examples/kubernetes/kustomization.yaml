# An overlay to copy into your own repository. See deploy/README.md.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization

# Give each installation its own namespace. A name prefix is not enough, because the Service would select the pods of both.
namespace: notifyq

resources:
  # Remove this entry if other applications share the namespace. It restricts their pods, and "kubectl delete -k" deletes them.
  - namespace.yaml
  # Replace RELEASE with a release's tag or commit. Change it again to upgrade.
  - https://github.com/notifyq/notifyq//deploy?ref=RELEASE

# Do not add newTag. The base sets the tag together with the name of the migration's Job, which is immutable.
images:
  - name: registry.example.com/notifyq
    newName: registry.shop.example/notifyq

patches:
  - path: settings.yaml
  # The Job's name changes with each release, so select it by its label.
  - path: migration.yaml
    target: {kind: Job, labelSelector: app.kubernetes.io/component=migrate}
  # - path: users.yaml

# If another tool creates these objects, remove their entries.
secretGenerator:
  - {name: notifyq-database, envs: [secrets/database.env]}
  - {name: notifyq-migration, envs: [secrets/migration.env]}
  - {name: notifyq-api, envs: [secrets/api.env]}
  - {name: notifyq-worker, envs: [secrets/worker.env]}
configMapGenerator:
  - {name: notifyq-ca, files: [ca.crt]}

# With a hash in their names, a new password or certificate would change the immutable Job.
generatorOptions:
  disableNameSuffixHash: true
