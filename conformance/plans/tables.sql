-- ANALYZE reads all rows of tables this small, so the plans do not depend on a sample.
CREATE TABLE people AS SELECT i AS id, 'p' || i AS name, i % 2500 = 0 AS is_staff, ARRAY[i] AS tags FROM generate_series(1, 5000) i;
CREATE TABLE sales AS
    SELECT i AS id, 1 + i * 7 % 5000 AS buyer, 1 + i * 13 % 5000 AS seller, i % 5 AS shop, 's' || i % 3 AS state,
           timestamp '2020-01-01' + i / 2 * interval '1 hour' AS at
    FROM generate_series(1, 10000) i;
CREATE TABLE visits (day int, person int) PARTITION BY RANGE (day);
CREATE TABLE visits_early PARTITION OF visits FOR VALUES FROM (0) TO (2000);
CREATE TABLE visits_late PARTITION OF visits FOR VALUES FROM (2000) TO (4000);
INSERT INTO visits SELECT i, i * 3 % 5000 FROM generate_series(0, 3999) i;
CREATE TABLE notes (id int, body text);
ALTER TABLE notes ALTER body SET STORAGE EXTERNAL;
INSERT INTO notes SELECT i, repeat('x', 20000) FROM generate_series(1, 20) i;
ALTER TABLE people ADD PRIMARY KEY (id);
ALTER TABLE sales ADD PRIMARY KEY (id);
CREATE INDEX ON people (is_staff);
CREATE INDEX ON people USING gin (tags);
CREATE INDEX ON sales (buyer);
CREATE INDEX ON sales (seller);
CREATE INDEX ON sales (at);
CREATE INDEX ON visits (day);
CREATE VIEW parties AS SELECT id, buyer AS person FROM sales UNION ALL SELECT id, seller FROM sales;
CREATE VIEW cards AS SELECT id, buyer, seller, coalesce(state, 'new') AS label FROM sales;
CREATE VIEW totals AS SELECT buyer, count(*) FROM sales GROUP BY buyer;
CREATE FUNCTION is_small(n int) RETURNS bool LANGUAGE sql IMMUTABLE STRICT AS 'SELECT n < 3';
ALTER DATABASE postgres SET redoubt.executor = row;
