CREATE TYPE state AS ENUM ('new');
CREATE TABLE account (id int PRIMARY KEY, branch int DEFAULT 0, state state DEFAULT 'new', balance int NOT NULL);
CREATE INDEX account_branch ON account (branch);
INSERT INTO account (id, balance) SELECT generate_series(1, 100), 100;

CREATE TABLE customer (id int PRIMARY KEY);
CREATE TABLE invoice (id int PRIMARY KEY, customer int REFERENCES customer ON DELETE CASCADE, total int);
CREATE TABLE line (invoice int REFERENCES invoice ON DELETE CASCADE, month int, amount int) PARTITION BY LIST (month);
CREATE TABLE line_1 PARTITION OF line FOR VALUES IN (1);
CREATE TABLE line_2 PARTITION OF line FOR VALUES IN (2);
CREATE INDEX ON line (invoice);

CREATE FUNCTION balance_of(wanted int) RETURNS int8 STABLE LANGUAGE plpgsql AS $$
DECLARE
    r record;
BEGIN
    SELECT id, balance::int8 INTO STRICT r FROM account WHERE id = wanted;
    RETURN r.balance;
END $$;
CREATE MATERIALIZED VIEW statement AS SELECT id, balance_of(id) AS balance FROM account;
CREATE UNIQUE INDEX ON statement (id);

CREATE FUNCTION copy_balance() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
    new.wider := new.balance;
    RETURN new;
END $$;
