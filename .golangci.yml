version: "2"

run:
  timeout: 15m
  build-tags: [containers]
  allow-serial-runners: true

issues:
  max-issues-per-linter: 0
  max-same-issues: 0

linters:
  default: none
  enable:
    - bodyclose
    - containedctx     # contexts are arguments, not fields
    - copyloopvar
    - depguard         # allowed imports of each package; internal/testkit/lint checks the indirect ones
    - durationcheck
    - errcheck
    - errname
    - errorlint        # errors.Is, errors.AsType, %w
    - exhaustive       # every switch must handle a new State or Role
    - fatcontext
    - forbidigo
    - gochecknoinits
    - godoclint
    - godot
    - govet
    - iface
    - ineffassign
    - intrange
    - makezero
    - misspell
    - modernize
    - nilerr
    - nilnesserr
    - noctx
    - nolintlint
    - nosprintfhostport
    - predeclared
    - promlinter
    - recvcheck
    - revive
    - rowserrcheck
    - sloglint
    - sqlclosecheck
    - staticcheck
    - unconvert
    - unparam
    - unused
    - usestdlibvars
    - usetesting
    - wastedassign

  settings:
    depguard:
      rules:
        wal-is-standard-library-only:
          list-mode: strict
          files: ["**/wal/*.go", "!$test"]
          allow: [$gostd]
        topology-does-no-io:
          list-mode: strict
          files: ["**/topology/*.go", "!$test"]
          allow:
            - $gostd
            - github.com/heliosdb/helios/lag$
            - github.com/heliosdb/helios/wal$
        router-decides-without-io:
          list-mode: strict
          files: ["**/router/*.go", "!$test"]
          allow:
            - $gostd
            - github.com/heliosdb/helios/topology$
            - github.com/heliosdb/helios/wal$
        lag-decides-without-io:
          list-mode: strict
          files: ["**/lag/*.go", "!$test"]
          allow:
            - $gostd
            - github.com/heliosdb/helios/wal$
        failover-decides-without-io:
          list-mode: strict
          files: ["**/failover/*.go", "!$test"]
          allow:
            - $gostd
            - github.com/heliosdb/helios/topology$
            - github.com/heliosdb/helios/wal$
        pool-knows-one-node:
          list-mode: strict
          files: ["**/pool/*.go", "!$test"]
          allow:
            - $gostd
            - github.com/heliosdb/helios/internal/safecancel$
            - github.com/heliosdb/helios/topology$
            - github.com/heliosdb/helios/wal$
            - github.com/jackc/pgx/v5
            - github.com/sony/gobreaker/v2
            - golang.org/x/sync
            - golang.org/x/sys
        watch-reports-to-topology:
          list-mode: strict
          files: ["**/topology/watch/*.go", "!$test"]
          allow:
            - $gostd
            - github.com/heliosdb/helios/internal/wait$
            - github.com/heliosdb/helios/topology$
            - github.com/heliosdb/helios/wal$
            - github.com/jackc/pgx/v5
            - golang.org/x/sync
        driver-stays-small:
          list-mode: lax
          files:
            - "**/*.go"
            - "!**/server/**"
            - "!**/failover/**"
            - "!**/wal/relay/**"
            - "!**/heliosprom/**"
            - "!**/cmd/**"
            - "!**/internal/**"
            - "!$test"
          deny:
            - pkg: github.com/hashicorp/raft
              desc: consensus belongs to the companion server
            - pkg: github.com/prometheus
              desc: metrics export belongs to the companion server
            - pkg: github.com/pierrec/lz4
              desc: compression belongs to the WAL relay
            - pkg: github.com/heliosdb/helios/server
              desc: the driver must not import the server
            - pkg: github.com/heliosdb/helios/failover
              desc: the driver follows failovers, but does not decide them
            - pkg: github.com/heliosdb/helios/wal/relay
              desc: the driver reads WAL positions, but transfers no WAL
            - pkg: github.com/heliosdb/helios/internal/lab/pgtest
              desc: only tests and the demo start clusters
            - pkg: github.com/heliosdb/helios/internal/lab/pgcanned
              desc: only benchmarks use the server in memory
            - pkg: github.com/jackc/pgx/v5/pgxpool
              desc: helios has its own pools, see docs/design.md
            - pkg: github.com/jackc/pgx/v5/stdlib
              desc: helios implements the protocol loop itself, see docs/design.md
        containers-live-in-one-place:
          list-mode: lax
          files: ["**/*.go", "!**/integration_test/internal/container/**"]
          deny:
            - pkg: github.com/testcontainers
              desc: only integration_test/internal/container may use containers
            - pkg: github.com/docker
              desc: only integration_test/internal/container may use containers
            - pkg: github.com/moby
              desc: only integration_test/internal/container may use containers
    errcheck:
      exclude-functions:
        - fmt.Fprint
        - fmt.Fprintf
        - fmt.Fprintln
        # They return only the error of the context or of the caller's own function.
        - github.com/heliosdb/helios/internal/wait.For
        - github.com/heliosdb/helios/internal/wait.Until
        - github.com/heliosdb/helios/internal/wait.Every
    exhaustive:
      default-signifies-exhaustive: false
      # These are kinds of tokens, not states. A switch handles only the kinds that it needs.
      ignore-types: ['helios/router\.(word|kind|byteClass)$']
    forbidigo:
      forbid:
        - pattern: ^os\.Exit$
          msg: return an exit code; only main exits
        - pattern: ^(fmt\.Print.*|print|println)$
          msg: write to an io.Writer that the caller has passed
      analyze-types: true
    govet:
      enable-all: true
      disable: [fieldalignment, shadow]
    nolintlint:
      require-explanation: true
      require-specific: true
    revive:
      rules:
        - name: context-as-argument
          arguments:
            - allow-types-before: "*testing.T,*testing.B,testing.TB"
        - name: error-strings
        - name: exported
        - name: receiver-naming
        - name: unexported-return
        - name: var-naming
    sloglint:
      attr-only: false
      context: scope
      forbidden-keys: [err, time, level, msg, source]
      key-naming-case: snake
      msg-style: lowercased
      static-msg: true
    staticcheck:
      checks: [all, -QF1008] # a selector may name the embedded field to show the type of the method

  exclusions:
    generated: strict
    rules:
      - path: ^driver\.go$ # registers the driver with database/sql
        linters: [gochecknoinits]
      - path: ^cmd/helios/main\.go$
        linters: [forbidigo]
        text: os\.Exit
      - path: ^examples/ # programs that print, and end soon
        linters: [forbidigo]
      - path: ^examples/
        linters: [errcheck, noctx]
        text: \.Close` is not checked|net/http
      # Tests may ignore the error of Close, dial without a context, print, handle only one state in
      # a switch, and always pass the same argument to a helper.
      - path: _test\.go$
        linters: [bodyclose, containedctx, errcheck, exhaustive, forbidigo, noctx, revive, rowserrcheck, sqlclosecheck, unparam]

formatters:
  enable: [gofumpt, goimports]
  settings:
    goimports:
      local-prefixes: [github.com/heliosdb/helios]
    gofumpt:
      extra:
        group-params: true
        clothe-returns: true
      module-path: github.com/heliosdb/helios
