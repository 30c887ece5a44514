version: 2
updates:
  # Only the program follows new versions: see "Modules" in CONTRIBUTING.md. Dependabot runs
  # `go mod tidy`, which pins our own modules, so run `make tidy` on its pull requests.
  - package-ecosystem: gomod
    directory: /cmd/outbox
    schedule:
      interval: weekly
    allow:
      - dependency-type: all # most brokers' clients are indirect requirements
    ignore:
      - dependency-name: github.com/outbox/outbox*
    groups:
      modules:
        patterns: ["*"]

  - package-ecosystem: github-actions
    directory: /
    schedule:
      interval: weekly
    groups:
      actions:
        patterns: ["*"]
