CREATE TABLE ledger (tenant text NOT NULL, amount integer NOT NULL);
ALTER TABLE ledger ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY;
CREATE POLICY own_rows ON ledger USING (tenant = current_setting('app.tenant'));
