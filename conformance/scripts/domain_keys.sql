-- Values of a domain compare as those of the type below it: blanks at the end of a bpchar do not count.
CREATE DOMAIN code AS bpchar;
CREATE DOMAIN item AS code;
CREATE DOMAIN place AS int;
CREATE TABLE t AS SELECT n::place, v::item FROM unnest(ARRAY['a ', E'a\t', 'a', 'b']) WITH ORDINALITY u (v, n);
SELECT n FROM t ORDER BY v, n;
SELECT array_agg(n ORDER BY n) FROM t GROUP BY v ORDER BY 1;
SELECT count(DISTINCT v), array_agg(n ORDER BY v, n) FROM t;
SELECT count(*) FROM (SELECT v FROM t UNION SELECT v FROM t) u;
SELECT n, rank() OVER (ORDER BY v), length(greatest(v, E'a\t'::item)), sum(n) OVER (ORDER BY n RANGE 1 PRECEDING) FROM t ORDER BY n;
-- A join by an equality that follows from two others.
SET enable_nestloop = off;
SET enable_mergejoin = off;
SET join_collapse_limit = 1;
CREATE TABLE plain AS SELECT v::bpchar FROM t;
SELECT count(*) FROM t a CROSS JOIN plain b JOIN plain c ON a.v = c.v AND b.v = c.v;
SET enable_hashjoin = off;
RESET enable_mergejoin;
SELECT count(*) FROM t a CROSS JOIN plain b JOIN plain c ON a.v = c.v AND b.v = c.v;
-- A list of a domain over arrays.
CREATE DOMAIN number_list AS numeric[];
SELECT k, k IN ('{1,2}'::number_list, '{2.0}'::number_list), k NOT IN ('{1,2}'::number_list, '{3}'::number_list)
FROM (VALUES ('{2}'::number_list), ('{3}'), (NULL)) s (k);
