name: Release checks

on:
  workflow_dispatch:
    inputs:
      step:
        description: The step of .ci/release to run, or .ci/vulnerabilities
        type: choice
        default: all
        options: [all, seeds, faults, postgres, race, upgrade, restore, bench, platforms, snapshot, go, mail, brokers, clients, vulnerabilities]
      postgres-majors:
        description: PostgreSQL versions for the postgres step, such as "14 18". Empty means all.
        type: string
  workflow_call:

permissions:
  contents: read

jobs:
  check:
    strategy:
      fail-fast: false
      matrix:
        step: >-
          ${{ fromJSON((inputs.step || 'all') == 'all'
          && '["seeds", "faults", "postgres", "race", "upgrade", "restore", "bench", "platforms", "snapshot", "go", "mail", "brokers", "clients", "vulnerabilities"]'
          || format('["{0}"]', inputs.step)) }}
    runs-on: ubuntu-24.04
    # The snapshot runs outside a container, because it builds the image with the runner's Docker engine.
    container:
      image: ${{ matrix.step != 'snapshot' && 'buildpack-deps:bookworm-scm' || '' }}
      # The step mail runs OpenSMTPD in a mount namespace.
      options: --init --shm-size=2g ${{ matrix.step == 'mail' && '--cap-add SYS_ADMIN --security-opt apparmor=unconfined' || '' }}
    timeout-minutes: 360
    env:
      NOTIFYQ_POSTGRES_MAJORS: ${{ inputs.postgres-majors || '14 15 16 17 18 19' }}
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0 # the upgrade and the benchmark build earlier releases
          persist-credentials: false
      - uses: ./.github/actions/setup
      - if: matrix.step != 'snapshot' && matrix.step != 'platforms' && matrix.step != 'vulnerabilities'
        run: .ci/setup
      - if: matrix.step == 'postgres' && contains(env.NOTIFYQ_POSTGRES_MAJORS, '19')
        name: Install PostgreSQL 19 from the PostgreSQL project, because conda-forge lacks it
        env:
          DEBIAN_FRONTEND: noninteractive
        run: |
          /usr/share/postgresql-common/pgdg/apt.postgresql.org.sh -y
          apt-get install -y -qq --no-install-recommends postgresql-19
      - if: matrix.step == 'vulnerabilities'
        run: .ci/vulnerabilities
      - if: matrix.step != 'vulnerabilities'
        run: .ci/release "$STEP"
        env:
          STEP: ${{ matrix.step }}
