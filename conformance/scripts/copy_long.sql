-- COPY FROM beyond its first thousand lines, where other threads form the rows.
\set file `mktemp`
\setenv DATA :file
\pset format unaligned
\pset tuples_only on
SET datestyle = 'ISO, DMY';
SET timezone = 'Asia/Tokyo';
CREATE TABLE t (id int PRIMARY KEY, gone int, price numeric(6,2) CHECK (price <> 13), free numeric, tens numeric(5,-1),
    code char(3) NOT NULL, note varchar(5), day date, at timestamptz, tags int[], body text, unread int);
ALTER TABLE t DROP gone;
CREATE UNIQUE INDEX scattered ON t ((id * 7919 % 100003));
CREATE INDEX partial ON t (code DESC) INCLUDE (note) WHERE price > 0;
CREATE FUNCTION pick(i int, VARIADIC texts text[]) RETURNS text LANGUAGE sql AS 'SELECT texts[1 + i % cardinality(texts)]';
CREATE TABLE lines AS SELECT i, concat_ws(',', i,
    pick(i, '0', '-0.00', '9999.99', '1.005', '-12.5', '.5', '7.', ' 3', '1e2', 'NaN', ''),
    pick(i, '0.000', '-0.0001', '999999999999999999', '12345678901234567890.5', '10000', '007.10', ''), i,
    pick(i, 'a', '""', 'äö', 'abc  ', 'abc'), pick(i, 'äöüäö', '12345  ', '"a"",b"', ''),
    pick(i, '2024-02-29', '0001-01-01', '03/04/2020'), '2020-01-02 03:04', '"{1,NULL}"',
    CASE WHEN i % 2500 = 0 THEN repeat('long', 50000) WHEN i % 100 = 0 THEN E'"two\nlines"' ELSE repeat('x', i % 130) END) AS line
    FROM generate_series(1, 6000) i;
\set load '\\copy t (id, price, free, tens, code, note, day, at, tags, body) FROM PROGRAM ''cat "$DATA"'' CSV'
\set sum 'SELECT count(*), md5(string_agg(t::text, '''' ORDER BY id)) FROM t;'
SELECT line FROM lines ORDER BY i \g :file
:load
:sum
SET enable_seqscan = off;
SELECT count(*), sum(id) FROM t WHERE id * 7919 % 100003 > 500;
SELECT count(*), count(note) FROM t WHERE code = 'a' AND price > 0;
SELECT count(*) FROM lines WHERE (SELECT true FROM t WHERE id = i);
RESET enable_seqscan;
TRUNCATE t;
SET max_parallel_maintenance_workers = 0;
:load
:sum
RESET max_parallel_maintenance_workers;
TRUNCATE t;
-- The first bad line is reported, though a later one has been read.
PREPARE spoiled(text) AS SELECT CASE i WHEN 1550 THEN $1 WHEN 3100 THEN E'a\rb' ELSE line END FROM lines WHERE i < 3200 ORDER BY i;
EXECUTE spoiled('1550,,,,a,,,,,') \g :file
:load
EXECUTE spoiled('1550,10000,,,a,,,,,') \g :file
:load
EXECUTE spoiled('1550,13,,,a,,,,,') \g :file
:load
EXECUTE spoiled('1550,,,,,,,,,') \g :file
:load
EXECUTE spoiled('1550,,,,abcd,,,,,') \g :file
:load
EXECUTE spoiled('1550,,,,a,,2023-02-29,,,') \g :file
:load
EXECUTE spoiled('1550,,,,a') \g :file
:load
EXECUTE spoiled('1550,,,,a,,,,,,') \g :file
:load
EXECUTE spoiled('1549,,,,a,,,,,') \g :file
:load
EXECUTE spoiled('100004,,,,a,,,,,') \g :file
:load
:sum
-- Rows stay in their order; defaults, triggers, foreign keys and WHERE apply to all of them.
CREATE TABLE n (a int PRIMARY KEY, b int);
\copy n (a) FROM PROGRAM 'seq 100001 130000'
SELECT count(*) FROM (SELECT a, row_number() OVER (ORDER BY ctid) FROM n) numbered WHERE a = 100000 + row_number;
CREATE TABLE child (a int REFERENCES n);
\copy child FROM PROGRAM 'seq 128000 130001'
TRUNCATE n, child;
\copy n (a) FROM PROGRAM 'seq 2000' WHERE a % 2 = 0
ALTER TABLE n ALTER b SET DEFAULT 1;
\copy n (a) FROM PROGRAM 'seq 2001 4000'
ALTER TABLE n ALTER b DROP DEFAULT;
CREATE FUNCTION two() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN NEW.b = 2; RETURN NEW; END';
CREATE TRIGGER two BEFORE INSERT ON n FOR EACH ROW EXECUTE FUNCTION two();
\copy n (a) FROM PROGRAM 'seq 4001 6000'
SELECT b, count(*) FROM n GROUP BY b ORDER BY b;
CREATE TABLE numbered (id int GENERATED ALWAYS AS IDENTITY PRIMARY KEY, a int, last int8 NOT NULL DEFAULT nullif(lastval(), 3500));
\copy numbered (a) FROM PROGRAM 'seq 2000'
\copy numbered (a) FROM PROGRAM 'seq 2000'
SELECT count(*), (SELECT a FROM numbered WHERE id = 1999) FROM numbered WHERE id = a AND last = a;
\! rm "$DATA"
