-- The columns of a join.
-- Columns that USING and NATURAL merge from sides of unequal types.
CREATE EXTENSION citext;
CREATE DOMAIN code AS int;
CREATE TABLE i (k int PRIMARY KEY, name text);
CREATE TABLE b (k bigint, total int);
CREATE TABLE fixed (k numeric(5, 2));
CREATE TABLE free (k numeric);
CREATE TABLE coded (k code);
CREATE TABLE short (s varchar(3), list varchar(3)[]);
CREATE TABLE long (s varchar(9), list varchar(9)[]);
CREATE TABLE caseless (s citext);
CREATE TABLE cased (s text);
CREATE TABLE days (d date);
CREATE TABLE times (d timestamp);
INSERT INTO i VALUES (1, 'ann'), (2, 'bob');
INSERT INTO b VALUES (1, 5), (1, 7), (3, 9);
INSERT INTO fixed VALUES (1), (2.5);
INSERT INTO free VALUES (1.000), (4);
INSERT INTO coded VALUES (1), (2);
INSERT INTO short VALUES ('a', '{a}'), ('abc', '{b}');
INSERT INTO long VALUES ('a', '{a}'), ('abcdef', '{c}');
INSERT INTO caseless VALUES ('a'), ('A'), ('B');
INSERT INTO cased VALUES ('a');
INSERT INTO days VALUES ('2024-01-01');
INSERT INTO times VALUES ('2024-01-01'), ('2024-01-02');
-- An inner join takes the right side only if that alone has the common type and modifier.
SELECT k FROM i JOIN fixed USING (k);
SELECT k FROM fixed JOIN i USING (k);
SELECT k FROM i JOIN free USING (k);
SELECT k FROM fixed NATURAL JOIN free;
SELECT k FROM free NATURAL JOIN fixed;
SELECT * FROM fixed JOIN (i JOIN fixed f USING (k)) USING (k);
-- A side is grouped and sorted by its own type, also beside the merged column.
SELECT lower(s), count FROM (SELECT s, count(*) FROM caseless LEFT JOIN cased USING (s) GROUP BY caseless.s) q ORDER BY 1;
SELECT s, count(*) FROM caseless LEFT JOIN cased USING (s) GROUP BY s ORDER BY s;
SELECT count(*) FROM (SELECT DISTINCT ON (caseless.s) s FROM caseless LEFT JOIN cased USING (s)) q;
SELECT s FROM caseless LEFT JOIN cased USING (s) ORDER BY caseless.s, s;
SELECT s, count(*) OVER (PARTITION BY caseless.s), rank() OVER (ORDER BY caseless.s)
FROM caseless LEFT JOIN cased USING (s) ORDER BY 1;
SELECT array_agg(s ORDER BY caseless.s, s), string_agg(s, '' ORDER BY caseless.s, s),
    string_agg(caseless.s, '' ORDER BY caseless.s)
FROM caseless LEFT JOIN cased USING (s);
SELECT k, name, sum(total) FROM i LEFT JOIN b USING (k) GROUP BY i.k HAVING i.k > 0 ORDER BY i.k;
SELECT k, grouping(i.k), count(*) FROM i LEFT JOIN b USING (k) GROUP BY ROLLUP (i.k) ORDER BY 1;
SELECT k, (SELECT i.k + 1) FROM i LEFT JOIN b USING (k) GROUP BY i.k ORDER BY 1;
-- A key finds the merged column in the output under any name.
SELECT DISTINCT k AS x FROM i LEFT JOIN b USING (k) ORDER BY k DESC;
SELECT DISTINCT j.k FROM (i LEFT JOIN b USING (k)) j ORDER BY j.k;
SELECT DISTINCT ON (u.k) u.k, total FROM i LEFT JOIN b USING (k) AS u ORDER BY u.k, total;
SELECT string_agg(DISTINCT s, ',' ORDER BY s) FROM short LEFT JOIN long USING (s);
-- The merged column does not stand for a side.
SELECT i.k FROM i LEFT JOIN b USING (k) GROUP BY k;
SELECT k, name FROM i LEFT JOIN b USING (k) GROUP BY k;
-- This function returns the rows of a view, after it has checked them against both forms of the view's definition.
CREATE FUNCTION restored(query text) RETURNS text LANGUAGE plpgsql AS $$
DECLARE
    pretty boolean;
    described text := $d$SELECT string_agg(format_type(atttypid, atttypmod), ', ' ORDER BY attnum) || ': '
        || (SELECT string_agg(v::text, ' ' ORDER BY v::text) FROM %1$I v)
        FROM pg_attribute WHERE attrelid = %1$L::regclass AND attnum > 0$d$;
    original text;
    again text;
BEGIN
    EXECUTE 'CREATE VIEW original AS ' || query;
    EXECUTE format(described, 'original') INTO original;
    FOREACH pretty IN ARRAY ARRAY[false, true] LOOP
        EXECUTE 'CREATE VIEW again AS ' || pg_get_viewdef('original', pretty);
        EXECUTE format(described, 'again') INTO again;
        ASSERT again = original, again;
        DROP VIEW again;
    END LOOP;
    DROP VIEW original;
    RETURN original;
END $$;
\pset tuples_only on
\pset format unaligned
SELECT restored('SELECT s::varchar(3), count(*) FROM short LEFT JOIN long USING (s) GROUP BY s');
SELECT restored('SELECT s::varchar(3), count(*) FROM short JOIN long USING (s), (SELECT 1) o(x) GROUP BY s');
SELECT restored('SELECT u.s::varchar(2), count(*) FROM short JOIN long USING (s) AS u, cased GROUP BY u.s');
SELECT restored('SELECT s::varchar::varchar(2), count(*) FROM short GROUP BY s::varchar');
SELECT restored('SELECT list::varchar(1)[], count(*) FROM short LEFT JOIN long USING (list) GROUP BY list');
SELECT restored('SELECT k::numeric(4, 1), count(*) FROM fixed LEFT JOIN i USING (k) GROUP BY k');
SELECT restored('SELECT j.k FROM (i JOIN (coded LEFT JOIN b USING (k)) USING (k)) j');
SELECT restored('SELECT j.k FROM (i JOIN (i i2 LEFT JOIN b USING (k)) USING (k)) j');
SELECT restored('SELECT j.k::numeric(4, 1), j::text FROM ((i FULL JOIN b USING (k)) FULL JOIN fixed USING (k)) j');
SELECT restored('SELECT j.x FROM ((i LEFT JOIN b USING (k)) JOIN (fixed NATURAL JOIN free) USING (k)) j(x)');
SELECT restored('SELECT k, j.k AS side FROM (i LEFT JOIN b USING (k)) j LEFT JOIN fixed USING (k)');
SELECT restored('SELECT u::text AS u, j::text AS j FROM (i JOIN b USING (k)) j JOIN coded USING (k) AS u');
SELECT restored('SELECT k, name FROM i LEFT JOIN b USING (k) GROUP BY i.k');
SELECT restored('SELECT d FROM days LEFT JOIN times USING (d) UNION SELECT d FROM days');
SELECT restored('SELECT l.x FROM days LEFT JOIN times USING (d), LATERAL (SELECT d UNION SELECT days.d) l(x)');
-- The bare name of a merged column would mean something else in these places.
SELECT restored('SELECT (SELECT max(coalesce(i.k, b.k)) + max(f.k) FROM fixed f) FROM i FULL JOIN b USING (k)');
SELECT restored('SELECT j.x FROM (i FULL JOIN b USING (k) AS u JOIN fixed ON u.k = fixed.k) j(x, n, t, y)');
SELECT restored('SELECT k FROM (i JOIN (SELECT 1.0 AS n) o ON i.k = o.n) LEFT JOIN free USING (k)');
SELECT restored('SELECT o.x FROM (i JOIN b USING (k)) j, (cased JOIN LATERAL (SELECT j.k AS x) l ON true) o');
SELECT restored('SELECT (SELECT grouping(k)) FROM i JOIN coded USING (k) GROUP BY ROLLUP (k)');
-- A star can refer to columns that share a name.
SELECT restored('SELECT q::text FROM (SELECT * FROM unnest(ARRAY[1], ARRAY[2])) q');
SELECT restored('SELECT q::text FROM (SELECT * FROM i x(a, a)) q');
-- A merged column is printed by its name.
CREATE VIEW shown AS
SELECT s, s::varchar(2) AS cut, count(*) FROM short LEFT JOIN long USING (s) WHERE s > '' GROUP BY s ORDER BY s;
SELECT pg_get_viewdef('shown'), pg_get_viewdef('shown', true);
-- The body of a function can be restored too.
CREATE TABLE log (key numeric, n int);
CREATE FUNCTION changes() RETURNS void LANGUAGE sql BEGIN ATOMIC
    INSERT INTO log SELECT k / 2, count(*) FROM i LEFT JOIN fixed USING (k) GROUP BY k;
    UPDATE log SET n = u.k * 10 FROM i FULL JOIN b USING (k) AS u WHERE log.key = u.k;
    MERGE INTO log USING i RIGHT JOIN free USING (k) AS u ON log.key = u.k WHEN NOT MATCHED THEN INSERT VALUES (u.k, 0);
END;
SELECT pg_get_functiondef('changes'::regproc) AS definition \gset
DROP FUNCTION changes;
:definition;
SELECT changes();
SELECT key::float8, n FROM log ORDER BY 1, 2;
