version: "2"

linters:
  default: standard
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
        # Whoever imports notifyq takes none of what its tests need.
        production:
          list-mode: lax
          files:
            - $all
            - "!$test"
            - "!**/internal/test/dbtest/*.go"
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
        # internal/test/dbtest is imported by tests only, and brings the database and the leak check with it.
        dbtest:
          list-mode: lax
          files:
            - "**/internal/test/dbtest/*.go"
            - "!$test"
          deny:
            - pkg: github.com/stretchr/testify
              desc: only in tests
            - pkg: pgregory.net/rapid
              desc: only in tests
    errcheck:
      exclude-functions:
        # Deferred beside a Commit: after it an error by design, and otherwise the first error is the one to tell.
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
      # The default set without QF*, which are offers to rewrite and not faults.
      checks: [all, -QF*, -ST1000, -ST1003, -ST1016, -ST1020, -ST1021, -ST1022]
  exclusions:
    presets:
      # Close and print to a stream: their errors have nobody to go to.
      - std-error-handling
    rules:
      # Tests choose their contexts; what contextcheck finds there are helpers that wait for an end.
      - path: _test\.go
        linters: [contextcheck, noctx]
      # The README leaves out what a reader knows to write.
      - path: internal/test/docs/
        linters: [ineffassign, staticcheck]
      # It knows rows.Err only where it is called by hand; pgx.ForEachRow and pgx.CollectRows call it.
      - linters: [rowserrcheck]
        source: "Query\\("

formatters:
  enable:
    - gofumpt

issues:
  max-issues-per-linter: 0
  max-same-issues: 0
