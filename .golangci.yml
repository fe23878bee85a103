version: "2"

run:
  timeout: 15m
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
    - durationcheck
    - errcheck
    - errname
    - errorlint        # errors.Is, errors.AsType, %w
    - exhaustive       # every switch must handle a new State or Role
    - fatcontext
    - forbidigo
    - funlen
    - gochecknoinits
    - godoclint
    - godot
    - godox            # no notes to do something later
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
    funlen:
      lines: 78 # of the body, so 80 in all
      statements: -1
      ignore-comments: false
    godox:
      keywords: [TODO, FIXME, XXX]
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
        - name: deep-exit
        - name: error-strings
        - name: exported
        - name: package-naming
          arguments:
            - skip-collision-with-common-std: true
              user-defined-bad-names: [base, helper, helpers, shared]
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
      - path: ^(heliospq/)?driver\.go$ # registers the driver with database/sql
        linters: [gochecknoinits]
      - path: ^cmd/helios/main\.go$
        linters: [forbidigo]
        text: os\.Exit
      - path: ^examples/ # programs that print, and end soon
        linters: [forbidigo]
      - path: ^examples/
        linters: [errcheck, noctx, revive]
        text: \.Close` is not checked|net/http|log\.Panic
      - path: ^(integration_test/internal/harness|internal/testkit/stage)/ # they clean up after tests
        linters: [errcheck]
        text: \.(Close|RemoveAll)` is not checked
      # Tests may ignore the error of Close, dial without a context, print, handle only one state in
      # a switch, and always pass the same argument to a helper.
      - path: _test\.go$
        linters: [bodyclose, containedctx, errcheck, exhaustive, forbidigo, funlen, noctx, rowserrcheck, sqlclosecheck, unparam]
      - path: _test\.go$
        linters: [revive]
        text: ^(context-as-argument|error-strings|exported|receiver-naming|unexported-return|var-naming)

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
