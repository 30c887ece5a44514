# To generate shopdb again: outbox migrate sql > outbox.sql && sqlc generate
version: "2"
sql:
  - engine: postgresql
    schema: [outbox.sql, ../internal/shop/schema.sql]
    queries: queries.sql
    gen:
      go:
        package: shopdb
        out: shopdb
        sql_package: pgx/v5
        omit_unused_structs: true
        overrides:
          - db_type: jsonb
            go_type: encoding/json.RawMessage
