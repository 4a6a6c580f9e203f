-- start: --postgres-version 18
CREATE TABLE t (a int, b int);
INSERT INTO t VALUES (1, 2), (2, 1);
-- Subqueries need no alias, and then have no name.
SELECT * FROM (SELECT a FROM t), (VALUES (7)), LATERAL (SELECT a + column1 AS c) ORDER BY 1;
SELECT unnamed_subquery.a, c FROM t AS unnamed_subquery, (SELECT 5 AS c) ORDER BY 1;
CREATE VIEW unnamed AS SELECT * FROM (SELECT a FROM t), (SELECT 3 AS c);
SELECT * FROM unnamed ORDER BY 1;
-- A lone table's name is left out, unless the column would mean something else then.
CREATE VIEW plain AS SELECT a, t AS whole FROM t WHERE b > 0 ORDER BY a, b;
CREATE VIEW swapped AS SELECT DISTINCT ON (t.a) a AS b, b AS a FROM t ORDER BY t.a;
CREATE VIEW renamed (b) AS SELECT a FROM t ORDER BY b;
CREATE VIEW grouped AS SELECT max(a) AS b FROM t GROUP BY t.b;
CREATE VIEW nested AS SELECT a FROM t WHERE b IN (SELECT a FROM t);
CREATE VIEW over_view AS SELECT a FROM plain;
CREATE VIEW united AS SELECT a FROM t UNION SELECT b FROM t ORDER BY 1;
\pset format unaligned
SELECT viewname, definition FROM pg_views WHERE schemaname = 'public' ORDER BY 1;
CREATE FUNCTION f(b int) RETURNS int BEGIN ATOMIC SELECT a FROM t WHERE t.b = f.b; END;
SELECT pg_get_function_sqlbody('f'::regproc);
-- A view's text sorts as the view does, though an output has the name of a merged column.
CREATE VIEW merged AS SELECT -a AS a FROM t FULL JOIN t u USING (a) ORDER BY coalesce(t.a, u.a) LIMIT 1;
SELECT pg_get_viewdef('merged') AS printed \gset
:printed
-- FOR UPDATE cannot name a subquery that has no alias.
SELECT * FROM (SELECT count(*) FROM t), t unnamed_subquery ORDER BY a FOR UPDATE OF unnamed_subquery;
-- No rule makes a view of a table.
CREATE RULE "_RETURN" AS ON SELECT TO t DO INSTEAD SELECT 1 AS a, 2 AS b;
-- A join without an alias has no name either.
SELECT 1 AS one FROM t JOIN t u USING (a), t unnamed_join LIMIT 1 FOR SHARE OF unnamed_join;
-- Two names of one column are two keys.
SELECT p, -q AS minus FROM (SELECT a AS p, a AS q FROM t) GROUP BY CUBE (p, q) HAVING p IS NULL ORDER BY 2;
-- A comparison of images must not take rows from a partition.
CREATE TYPE price AS (amount numeric);
CREATE TABLE prices AS SELECT ROW(round(5, a))::price AS p FROM t;
SELECT * FROM (SELECT p, count(*) OVER (PARTITION BY p) FROM prices) WHERE p *= '(5.00)'::price;
-- Nor must a comparison of citext as text.
CREATE EXTENSION citext;
CREATE DOMAIN login AS citext;
CREATE TABLE names AS SELECT s::citext, s::login AS l FROM unnest('{a,A,b}'::text[]) s;
SELECT s, count(*) FROM names GROUP BY s HAVING s::text = 'a';
SELECT s, count(*) FROM names GROUP BY s HAVING s::text ~>=~ 'a' ORDER BY 1;
SELECT l, count(*) FROM names GROUP BY l HAVING l::varchar IN ('a', 'b') ORDER BY 1;
SELECT * FROM (SELECT s, count(*) OVER (PARTITION BY s) FROM names) WHERE s = 'A'::text;
SELECT * FROM (SELECT s FROM names EXCEPT SELECT 'A') WHERE s::text <> 'A';
-- A condition that is a key of grouping sets is NULL in the other sets, also inside a larger condition.
select a = 1, not a = 1, count(*) from (values (1), (2)) v(a) group by rollup (a = 1) order by 1;
select (a and b) and c from (values (true, true, true), (true, false, true)) v(a, b, c) group by c, rollup (a and b) order by 1;
select a > 1 + 0, count(*) from (values (1), (2)) v(a) group by cube (a > 1 + 0) having not a > 1 + 0;
select a = 1, case when false then 1 / 0 = 1 else a = 1 end from (values (1), (2)) v(a) group by rollup (a = 1) order by 1;
-- Expressions that are alike only once they are folded are not one key.
select -coalesce(a) as x, -a as y from (values (1), (2)) v(a) group by rollup (coalesce(a), a) order by 1, 2;
select -(1 + 1) as x, count(*) from (values (1), (2)) v(a) group by rollup (1 + 1) order by 1;
select rank(not a is null) within group (order by a = 1) from (values (1), (2)) v(a) group by rollup (a is null) order by 1;
select not random() is null as x from (values (1), (2)) v(a) group by rollup (random() is null) order by 1;
-- A user's finer equality must not take rows from a group.
create function same_digits(numeric, numeric) returns bool immutable language plpgsql as 'begin return $1::text = $2::text; end';
create operator === (leftarg = numeric, rightarg = numeric, function = same_digits);
create operator class digits_ops for type numeric using btree as operator 3 ===;
select * from (select n, count(*) over (partition by n) from (values (5.0), (5.00)) v(n)) where n === 5.00;
select count(*) from (values (5.0), (5.00)) v(n) group by n having n === 5.0;
-- Labels with hyphens sort and are searched label by label.
create extension ltree;
create extension hstore;
create table paths as select unnest('{a,a.b,a-b,a-b.c,a0,a.-,a_,a-}'::ltree[]) as p;
select array_agg(p order by p), nlevel(repeat('x', 1000)::ltree), E'k\013=>v'::hstore from paths;
create index on paths using gist (p);
set enable_seqscan = off;
select array(select p from paths where p <@ 'a-b' order by 1), array(select p from paths where p @> 'a-b.c' order by 1),
  array(select p from paths where p ~ 'a-b.*' order by 1), array(select p from paths where p < 'a-b' order by 1),
  array(select p from paths where p @ 'a-b & c');
create index on paths (p);
select p from paths where p > 'a.b' order by 1;
reset enable_seqscan;
