-- pgbench ends at an error, so it reports only commits that were acknowledged.
\set id random(1, 4000000000000000000)
\set account random(1, 1000)
\set amount random(1, 5000)
BEGIN;
UPDATE accounts SET balance = balance + :amount WHERE id = :account;
INSERT INTO ledger VALUES (:id, :account, :amount);
COMMIT;
\shell echo acknowledged :id
\sleep 100 ms
