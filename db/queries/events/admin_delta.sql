-- The frame that internal/pg/delta puts around a query that is read again and again.

-- name: ChangedRows :many
-- Compares the rows of a query, which replaces `SELECT 'query'`, with its previous result. `known`
-- maps the digest of each previous row to its position, from 1. An empty row ends both results.
--
-- A row is omitted if it follows the same row as before, so an unchanged result has no rows. A
-- returned row has its position, and then either its previous position, or 0 and its content. These
-- share one column, because the server describes each column in every response.
SELECT (int4send(c.n::int) || COALESCE(int4send(c.was), int4send(0) || c.content))::bytea AS d
FROM (
    SELECT k.n, k.content, k.was, lag(k.was, 1, 0) OVER () + 1 AS expected
    FROM (
        SELECT
            r.n, r.content,
            (sqlc.arg(known)::text::jsonb ->> encode(sha256(r.content), 'base64'))::int AS was
        FROM unnest(ARRAY(SELECT record_send(result.*) FROM (SELECT 'query') result) || ''::bytea)
            WITH ORDINALITY AS r (content, n)
        OFFSET 0
    ) k
) c
WHERE (c.was = c.expected) IS NOT TRUE;
