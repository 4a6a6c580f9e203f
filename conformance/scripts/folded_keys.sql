-- A key matches a query's expression also if constants in it are cast or computed.
CREATE TABLE prices (n numeric, tags jsonb) PARTITION BY RANGE ((n * 100));
CREATE TABLE cheap PARTITION OF prices FOR VALUES FROM (0) TO (100);
CREATE TABLE dear PARTITION OF prices FOR VALUES FROM (100) TO (MAXVALUE);
CREATE INDEX doubled ON dear ((n * 2));
CREATE INDEX listed ON dear ((tags || '[]'::text::jsonb));
INSERT INTO prices VALUES (0.5, '1'), (1.5, '2');
EXPLAIN (COSTS OFF) SELECT * FROM prices WHERE n * 100 = 50;
SELECT * FROM prices WHERE n * 100 = 50;
SET enable_seqscan = off;
SET enable_bitmapscan = off;
EXPLAIN (COSTS OFF) SELECT * FROM dear WHERE n * 2 = 3;
SELECT * FROM dear WHERE n * 2 = 3;
EXPLAIN (COSTS OFF) SELECT * FROM dear WHERE tags || '[]'::text::jsonb = '[2]';
-- Nothing but the column may be left of it.
CREATE TABLE vacant (i int);
CREATE INDEX ON vacant ((CASE WHEN false THEN 1 / 0 ELSE i END));
SELECT * FROM vacant WHERE i = 1;
