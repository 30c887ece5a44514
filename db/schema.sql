-- Only sqlc reads this file. It declares the schemas that the migrations and audit/schema.sql
-- expect to exist. At run time, the Go code creates them before it applies those files.
CREATE SCHEMA events;
CREATE SCHEMA audit;
