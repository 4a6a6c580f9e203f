//! Typical multi-step schema migrations. Each can be restarted from its first step after a fault at any step.

pub const MIGRATION_SCRIPTS: &[&[&str]] = &[
    &["DROP INDEX CONCURRENTLY IF EXISTS account_balance", "CREATE INDEX CONCURRENTLY account_balance ON account (balance)"],
    &["REINDEX TABLE CONCURRENTLY account", "REINDEX INDEX CONCURRENTLY invoice_pkey", "REINDEX TABLE CONCURRENTLY line"],
    &["VACUUM FULL line", "CLUSTER invoice USING invoice_pkey", "VACUUM FULL account"],
    &["ALTER TABLE line ALTER amount TYPE int8", "ALTER TABLE line ALTER amount TYPE int"],
    &["REFRESH MATERIALIZED VIEW statement", "REFRESH MATERIALIZED VIEW CONCURRENTLY statement"],
    // Changes a column's type without a rewrite: a trigger and batched updates fill a new column, which then takes the
    // old one's name.
    &[
        "ALTER TABLE account ADD IF NOT EXISTS wider int8, DROP CONSTRAINT IF EXISTS filled",
        "CREATE OR REPLACE TRIGGER copy_balance BEFORE UPDATE ON account FOR EACH ROW EXECUTE FUNCTION copy_balance()",
        "DO $$BEGIN FOR batch IN 0..4 LOOP
             PERFORM FROM account WHERE id % 5 = batch ORDER BY id FOR UPDATE;
             UPDATE account SET wider = balance WHERE id % 5 = batch;
             COMMIT;
         END LOOP; END$$",
        "ALTER TABLE account ADD CONSTRAINT filled CHECK (wider IS NOT NULL) NOT VALID",
        "ALTER TABLE account VALIDATE CONSTRAINT filled",
        "ALTER TABLE account ALTER wider SET NOT NULL, DROP balance; ALTER TABLE account RENAME wider TO balance;
         DROP TRIGGER copy_balance ON account",
    ],
    // Replaces a primary key.
    &[
        "DROP INDEX CONCURRENTLY IF EXISTS account_key",
        "CREATE UNIQUE INDEX CONCURRENTLY account_key ON account (id)",
        "ALTER TABLE account DROP CONSTRAINT account_pkey, ADD CONSTRAINT account_pkey PRIMARY KEY USING INDEX account_key",
    ],
    &[
        "LOCK customer, invoice; ALTER TABLE invoice DROP CONSTRAINT invoice_customer_fkey,
         ADD CONSTRAINT invoice_customer_fkey FOREIGN KEY (customer) REFERENCES customer ON DELETE CASCADE NOT VALID",
        "ALTER TABLE invoice VALIDATE CONSTRAINT invoice_customer_fkey",
    ],
    // Attaches a partition, fills it with rows that cascades have to reach, and removes it again.
    &[
        "LOCK customer, invoice; DROP TABLE IF EXISTS line_3; CREATE TABLE line_3 (LIKE line)",
        "ALTER TABLE line ATTACH PARTITION line_3 FOR VALUES IN (3)",
        "INSERT INTO line SELECT id, 3, 0 FROM invoice FOR KEY SHARE SKIP LOCKED",
        "ALTER TABLE line DETACH PARTITION line_3 CONCURRENTLY",
    ],
    &["ALTER TABLE invoice DROP IF EXISTS token", "ALTER TABLE invoice ADD token text UNIQUE"],
    &["ALTER TYPE state ADD VALUE IF NOT EXISTS 'state <round>'", "UPDATE account SET state = 'state <round>' WHERE id = 1"],
    &["VACUUM ANALYZE account, customer, invoice, line", "REINDEX TABLE account"],
];
