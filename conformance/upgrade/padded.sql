-- Up to format 3, keys kept the trailing blanks of a bpchar domain in arrays and rows.
CREATE DOMAIN code AS bpchar;
CREATE TYPE pair AS (c code, n int);
-- Its index cannot be built again until one row has gone.
CREATE TABLE twins (id int, a code[] UNIQUE);
INSERT INTO twins VALUES (1, '{"x "}'), (2, '{"x  "}');
CREATE TABLE padded (a code[] UNIQUE, p pair UNIQUE);
INSERT INTO padded VALUES ('{"x "}', '("x ",1)');
-- The longest keys and bounds of that format.
CREATE TABLE widest (k text PRIMARY KEY);
INSERT INTO widest SELECT repeat('k', 2693) || n FROM generate_series(100, 120, 2) n;
