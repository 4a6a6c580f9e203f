-- What identifies rows to those who follow the changes is kept, and shown.
CREATE TABLE followed (id int PRIMARY KEY, code text NOT NULL, note text, UNIQUE (note), UNIQUE (code) DEFERRABLE);
CREATE UNIQUE INDEX followed_code ON followed (code);
CREATE UNIQUE INDEX followed_lower ON followed (lower(code));
CREATE UNIQUE INDEX followed_some ON followed (code) WHERE id > 0;
CREATE INDEX followed_plain ON followed (code);
CREATE TABLE other (id int PRIMARY KEY);
ALTER TABLE followed REPLICA IDENTITY USING INDEX followed_plain;
ALTER TABLE followed REPLICA IDENTITY USING INDEX followed_lower;
ALTER TABLE followed REPLICA IDENTITY USING INDEX followed_some;
ALTER TABLE followed REPLICA IDENTITY USING INDEX followed_code_key;
ALTER TABLE followed REPLICA IDENTITY USING INDEX followed_note_key;
ALTER TABLE followed REPLICA IDENTITY USING INDEX other_pkey;
ALTER TABLE followed REPLICA IDENTITY USING INDEX nowhere;
ALTER TABLE followed REPLICA IDENTITY USING INDEX followed_code;
\d followed
ALTER TABLE followed ALTER code DROP NOT NULL;
ALTER TABLE followed ALTER code TYPE varchar(20);
SELECT relreplident, indexrelid::regclass FROM pg_class c JOIN pg_index i ON indrelid = c.oid AND indisreplident WHERE relname = 'followed';
ALTER TABLE followed REPLICA IDENTITY FULL;
\d+ followed
ALTER TABLE followed ALTER code DROP NOT NULL;
ALTER TABLE followed REPLICA IDENTITY NOTHING;
SELECT relreplident FROM pg_class WHERE relname = 'followed';
ALTER TABLE followed REPLICA IDENTITY DEFAULT;
SELECT relreplident FROM pg_class WHERE relname = 'followed';
CREATE VIEW seen AS TABLE followed;
ALTER TABLE seen REPLICA IDENTITY FULL;
-- pg_dump names a partitioned table's index while it is still invalid.
CREATE TABLE split (id int NOT NULL) PARTITION BY RANGE (id);
CREATE TABLE split_low PARTITION OF split FOR VALUES FROM (0) TO (10);
CREATE UNIQUE INDEX split_id ON ONLY split (id);
ALTER TABLE ONLY split REPLICA IDENTITY USING INDEX split_id;
SELECT indisvalid, indisreplident FROM pg_index WHERE indexrelid = 'split_id'::regclass;
