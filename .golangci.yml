version: "2"

linters:
  default: standard
  disable:
    - govet # the step vet of .ci/run has the same checks
  enable:
    - bodyclose
    - contextcheck
    - depguard
    - errorlint
    - exhaustive
    - noctx
    - rowserrcheck
    - sloglint
    - sqlclosecheck
  settings:
    depguard:
      rules:
        # Imports point down this list (tests are exempt):
        #
        #   cmd, examples, internal/test
        #   internal/dev
        #   internal/server and the other public packages
        #   internal/cloud and internal/sibling
        #   the root package
        #   internal/operate
        #   internal/action
        #   internal/producer and internal/diagnose
        #   internal/core
        #   internal/engine and internal/relay, which do not import each other
        #   internal/intake, policy, maintenance, lease, postgres, store, wire, base
        #   notifyqtype
        #
        # Each layer below the root package is denied the whole module, except for itself and the layers under it.
        notifyqtype:
          list-mode: strict
          files: ["**/notifyqtype/*.go", "!$test"]
          allow: [$gostd, github.com/google/uuid]
        base:
          list-mode: lax
          files: ["**/internal/base/**", "!$test"]
          deny: &module
            - pkg: github.com/notifyq/notifyq
              desc: a layer may import only the layers below it
          allow: [&type github.com/notifyq/notifyq/notifyqtype, &base github.com/notifyq/notifyq/internal/base]
        wire:
          list-mode: lax
          files: ["**/internal/wire/**", "!$test"]
          deny: *module
          allow: [*type, *base, &wire github.com/notifyq/notifyq/internal/wire]
        store:
          list-mode: lax
          files: ["**/internal/store/**", "!$test"]
          deny: *module
          allow: [*type, *base, *wire, &store github.com/notifyq/notifyq/internal/store]
        postgres:
          list-mode: lax
          files: ["**/internal/postgres/**", "!$test"]
          deny: *module
          allow: [*type, *base, *wire, *store, &postgres github.com/notifyq/notifyq/internal/postgres]
        lease:
          list-mode: lax
          files: ["**/internal/lease/**", "!$test"]
          deny: *module
          allow: [*type, *base, *wire, *store, *postgres, &lease github.com/notifyq/notifyq/internal/lease]
        maintenance:
          list-mode: lax
          files: ["**/internal/maintenance/**", "!$test"]
          deny: *module
          allow: [*type, *base, *wire, *store, *postgres, *lease, &maintenance github.com/notifyq/notifyq/internal/maintenance]
        policy:
          list-mode: lax
          files: ["**/internal/policy/**", "!$test"]
          deny: *module
          allow: [*type, *base, *wire, *store, *postgres, *lease, *maintenance, &policy github.com/notifyq/notifyq/internal/policy]
        intake:
          list-mode: lax
          files: ["**/internal/intake/**", "!$test"]
          deny: *module
          allow: [*type, *base, *wire, *store, *postgres, *lease, *maintenance, *policy, &intake github.com/notifyq/notifyq/internal/intake]
        engine:
          list-mode: lax
          files: ["**/internal/engine/**", "!$test"]
          deny: *module
          allow: [*type, *base, *wire, *store, *postgres, *lease, *maintenance, *policy, *intake, github.com/notifyq/notifyq/internal/engine]
        relay:
          list-mode: lax
          files: ["**/internal/relay/**", "!$test"]
          deny: *module
          allow: [*type, *base, *wire, *store, *postgres, *lease, *maintenance, *policy, *intake, github.com/notifyq/notifyq/internal/relay]
        core:
          list-mode: lax
          files: ["**/internal/core/**", "!$test"]
          deny: *module
          allow: [*type, *base, *wire, *store, *policy, &core github.com/notifyq/notifyq/internal/core]
        producer:
          list-mode: lax
          files: ["**/internal/producer/**", "!$test"]
          deny: *module
          allow: [*type, *base, *wire, *store, *postgres, *intake, github.com/notifyq/notifyq/internal/engine]
        diagnose:
          list-mode: lax
          files: ["**/internal/diagnose/**", "!$test"]
          deny: *module
          allow: [*type, *base, *wire, *store, *postgres, *lease, *maintenance, *policy, *intake, *core]
        action:
          list-mode: lax
          files: ["**/internal/action/**", "!$test"]
          deny: *module
          allow: [
            *type, *base, *wire, *store, *postgres, *policy, *intake, *core,
            &producer github.com/notifyq/notifyq/internal/producer, &diagnose github.com/notifyq/notifyq/internal/diagnose,
          ]
        operate:
          list-mode: lax
          files: ["**/internal/operate/**", "!$test"]
          deny: *module
          allow: [
            *type, *base, *wire, *store, *postgres, *maintenance, *policy, *intake, *core, *diagnose,
            &action github.com/notifyq/notifyq/internal/action, &operate github.com/notifyq/notifyq/internal/operate,
          ]
        cloud:
          list-mode: lax
          files: ["**/internal/cloud/**", "!$test"]
          deny:
            - pkg: github.com/notifyq/notifyq/
              desc: a layer may import only the layers below it
          allow: [*type, *base, *wire, github.com/notifyq/notifyq/internal/cloud]
        root:
          list-mode: strict
          files: ["${config-path}/*.go", "!$test"]
          allow: [
            *type, *base, *wire, *store, *postgres, *lease, *maintenance, *policy, *intake, *core,
            github.com/notifyq/notifyq/internal/engine, github.com/notifyq/notifyq/internal/relay,
            *producer, *diagnose, *action, *operate,
            $gostd, github.com/google/uuid, github.com/jackc/pgx/v5,
          ]
        # An embedding service must not pay for the parts that only notifyq-api serves.
        embeddable:
          list-mode: lax
          files: ["**/httpapi/*.go", "**/metrics/*.go", "!$test"]
          deny:
            - pkg: github.com/swaggest/swgui
            - pkg: github.com/notifyq/notifyq/console
            - pkg: github.com/notifyq/notifyq/internal/server/signin
        dev:
          list-mode: lax
          files: [$all, "!$test", "!**/cmd/**", "!**/examples/**", "!**/internal/test/**", "!**/internal/dev/**"]
          deny:
            - pkg: github.com/notifyq/notifyq/internal/dev
              desc: only in binaries, examples and tests
        test:
          list-mode: lax
          files: [$all, "!$test", "!**/internal/test/**", "!**/vendortest/**"]
          deny:
            - pkg: github.com/notifyq/notifyq/internal/test
              desc: only in tests
        # Importing notifyq must not pull in test dependencies.
        production:
          list-mode: lax
          files:
            - $all
            - "!$test"
            - "!**/internal/test/contract/**"
            - "!**/internal/test/dbtest/**"
            - "!**/internal/test/exampledb/**"
            - "!**/internal/test/manual/**"
            - "!**/internal/test/nginxtest/**"
          deny:
            - pkg: github.com/stretchr/testify
              desc: only in tests
            - pkg: github.com/testcontainers
              desc: only in tests
            - pkg: go.uber.org/goleak
              desc: only in tests
            - pkg: pgregory.net/rapid
              desc: only in tests
            - pkg: github.com/notifyq/notifyq/internal/test/dbtest
              desc: only in tests
        # internal/test/dbtest is imported only by tests, so it may use testcontainers and goleak.
        dbtest:
          list-mode: lax
          files:
            - "**/internal/test/dbtest/**"
            - "!$test"
          deny:
            - pkg: github.com/stretchr/testify
              desc: only in tests
            - pkg: pgregory.net/rapid
              desc: only in tests
    errcheck:
      exclude-functions:
        # A deferred Rollback always fails after Commit. Otherwise the earlier error is the one to return.
        - (github.com/jackc/pgx/v5.Tx).Rollback
        - (*database/sql.Tx).Rollback
        - (database/sql/driver.Tx).Rollback
    exhaustive:
      default-signifies-exhaustive: true
    rowserrcheck:
      packages:
        - github.com/jackc/pgx/v5
    sloglint:
      no-global: all
      key-naming-case: camel
    staticcheck:
      # The default set without QF*, which are refactoring suggestions.
      checks: [all, -QF*, -ST1000, -ST1003, -ST1016, -ST1020, -ST1021, -ST1022]
  exclusions:
    presets:
      # Errors from Close and from printing cannot be handled usefully.
      - std-error-handling
    rules:
      # Test helpers deliberately outlive their context during cleanup.
      - path: _test\.go
        linters: [contextcheck, noctx]
      # The console's handlers take their context from the request, which the linter cannot trace through a closure.
      - linters: [contextcheck]
        text: Handler->routes->|->(typedTenant|currentEndpoint)`
      # Documentation snippets omit routine error handling.
      - path: internal/test/docs/
        linters: [ineffassign, staticcheck]
      # Packages testmode, timing and core use these embedded fields through an unexported method, which the linter cannot trace.
      - linters: [unused]
        text: (testOptions|marginSlot|clientBase|relayOptions|clientStages|workerStages|deliveryFacts|hiddenInternals|hiddenTemplates|hiddenOptions) is unused
      # The linter does not know that pgx.ForEachRow and pgx.CollectRows call rows.Err.
      - linters: [rowserrcheck]
        source: "Query\\("

issues:
  max-issues-per-linter: 0
  max-same-issues: 0
