version: 2
updates:
  # Dependabot runs `go mod tidy`, which pins our own modules, so run `make tidy` on its pull
  # requests.
  - package-ecosystem: gomod
    directories: ["/", "/asynqarchive", "/cmd/outbox", "/metrics", "/sink/*"]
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
