version: "2"
sql:
  - engine: postgresql
    schema: db/migrations
    queries: db/queries
    gen:
      go:
        package: billingdb
        out: internal/billingdb
        sql_package: pgx/v5
        omit_unused_structs: true # no models for the tables of Outbox
        overrides:
          - db_type: uuid
            go_type: github.com/google/uuid.UUID
          # Without prepared statements, pgx would send a []byte as bytea.
          - db_type: jsonb
            go_type: encoding/json.RawMessage
