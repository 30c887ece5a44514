-- Only sqlc reads this file. It declares the schema that audit/schema.sql expects to exist. At run
-- time, the Go code creates that schema.
CREATE SCHEMA audit;
