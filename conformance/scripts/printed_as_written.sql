-- Definitions keep aliases and windows as they were written, and show a partition's bounds with the type of its key.
\pset format unaligned
\pset tuples_only on
CREATE TABLE kiln (id int, heat int);
CREATE TABLE shelf (place int);
CREATE VIEW plain AS SELECT 1 AS one;
CREATE VIEW windows AS
SELECT sum(id) OVER (w ORDER BY heat) AS a, sum(id) OVER (w) AS b, sum(id) OVER (PARTITION BY id) AS c,
  sum(id) OVER (ROWS UNBOUNDED PRECEDING) AS d, sum(id) OVER (RANGE BETWEEN UNBOUNDED PRECEDING AND CURRENT ROW) AS e,
  sum(id) OVER () AS f, sum(id) OVER (RANGE UNBOUNDED PRECEDING) AS g, sum(id) OVER (PARTITION BY id ORDER BY heat) AS h,
  sum(id) OVER (sorted ROWS CURRENT ROW EXCLUDE TIES) AS i
FROM kiln WINDOW w AS (PARTITION BY id), sorted AS (w ORDER BY heat);
SELECT pg_get_viewdef('windows');
INSERT INTO kiln VALUES (1, 1), (1, 2), (2, 2);
SELECT a, b, c, e, f, g, h, i FROM windows ORDER BY a, b, i;
CREATE VIEW aliases AS WITH c AS (SELECT 1 AS a), d AS (SELECT 2 AS b)
SELECT kiln.id FROM kiln kiln, plain plain, shelf shelf (place), c c, d d (b), (SELECT 1 AS z) s (z), (VALUES (1)) v (column1);
SELECT pg_get_viewdef('aliases');
CREATE RULE fire AS ON INSERT TO shelf DO ALSO (UPDATE kiln kiln SET heat = 1; DELETE FROM kiln kiln; INSERT INTO kiln AS kiln VALUES (1));
SELECT pg_get_ruledef(oid) FROM pg_rewrite WHERE rulename = 'fire';
CREATE VIEW kilns AS SELECT kiln.id FROM kiln kiln;
ALTER TABLE kiln RENAME TO oven;
SELECT pg_get_viewdef('kilns');
CREATE DOMAIN code AS varchar(5);
CREATE FUNCTION condition(type text, key text, bound text) RETURNS text LANGUAGE plpgsql AS $$
DECLARE
  shown text;
BEGIN
  EXECUTE format('CREATE TABLE depot (a %s, b varchar(3)) PARTITION BY %s', type, key);
  EXECUTE 'CREATE TABLE part PARTITION OF depot FOR VALUES ' || bound;
  shown := pg_get_partition_constraintdef('part'::regclass);
  DROP TABLE depot;
  RETURN shown;
END $$;
SELECT condition(type, key, bound)
FROM unnest('{varchar(4),char(3),"numeric(4,1)",code,int8}'::text[]) WITH ORDINALITY t (type, n),
  (VALUES (1, 'LIST (a)', $$IN ('1')$$), (2, 'LIST (a)', $$IN ('1', '2', NULL)$$), (3, 'RANGE (a)', $$FROM ('1') TO ('2')$$)) v (m, key, bound)
ORDER BY n, m;
SELECT condition('timestamp(0)', 'RANGE (a, b)', $$FROM ('2020-01-01', 'a') TO ('2021-01-01', 'b')$$);
SELECT condition('cidr', 'LIST (a)', $$IN ('10/8')$$);
SELECT condition('text', 'LIST (a COLLATE "C")', $$IN ('a')$$);
SELECT condition('text', 'LIST ((a::varchar(2)))', $$IN ('a', 'b')$$);
CREATE TABLE depot (a varchar(2)) PARTITION BY LIST (a);
CREATE TABLE some_depots PARTITION OF depot FOR VALUES IN ('c', 'a');
CREATE TABLE more_depots PARTITION OF depot FOR VALUES IN ('b', NULL);
CREATE TABLE other_depots PARTITION OF depot DEFAULT;
SELECT pg_get_partition_constraintdef('other_depots'::regclass);
