-- A value that the query does not need raises no error, whichever executor computes it.
SET redoubt.datafusion_above_cost = 0;
CREATE TABLE periods AS SELECT i, 5000 - i AS remaining FROM generate_series(1, 5000) i;
CREATE TABLE readings (kind int, value text) PARTITION BY LIST (kind);
CREATE TABLE numbers PARTITION OF readings FOR VALUES IN (1);
CREATE TABLE words PARTITION OF readings FOR VALUES IN (2);
INSERT INTO readings VALUES (1, '7'), (2, 'seven');
ANALYZE periods, readings;
SELECT sum(x) FROM (SELECT lag(100 / remaining) OVER (ORDER BY i) AS x FROM periods) s;
SELECT sum(x) FROM (SELECT lag(i, 1, 100 / remaining) OVER (ORDER BY i) AS x FROM periods) s;
SELECT sum(x) FROM (SELECT lead(100 / remaining) OVER (ORDER BY i) AS x FROM periods) s;
SET app.kind = '1';
SELECT count(*) FROM periods
WHERE i < (SELECT count(*) + 5 FROM readings WHERE value::int > 0 AND kind = current_setting('app.kind')::int);
