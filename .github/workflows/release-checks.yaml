name: Release checks

on:
  workflow_dispatch:
    inputs:
      step:
        description: The step of .ci/release to run
        type: choice
        default: all
        options: [all, seeds, faults, postgres, race, upgrade, restore, bench, platforms, snapshot]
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
          && '["seeds", "faults", "postgres", "race", "upgrade", "restore", "bench", "platforms", "snapshot"]'
          || format('["{0}"]', inputs.step)) }}
    runs-on: ubuntu-24.04
    # The snapshot runs outside a container, because it builds the image with the runner's Docker engine.
    container:
      image: ${{ matrix.step != 'snapshot' && 'buildpack-deps:bookworm-scm' || '' }}
      options: --init --shm-size=2g
    timeout-minutes: 300
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0 # the upgrade and the benchmark build earlier releases
          persist-credentials: false
      - uses: ./.github/actions/setup
      - if: matrix.step != 'snapshot' && matrix.step != 'platforms'
        run: .ci/setup
      - run: .ci/release "$STEP"
        env:
          STEP: ${{ matrix.step }}
          NOTIFYQ_POSTGRES_MAJORS: ${{ inputs.postgres-majors || '14 15 16 17 18' }}
