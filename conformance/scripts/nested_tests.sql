-- The left side of IN may compare a value of its own: in a simple CASE, another IN, or the cast of an array.
CREATE TABLE t AS SELECT generate_series(1, 5) AS a;
SELECT a FROM t WHERE CASE a WHEN 1 THEN 2 ELSE 9 END IN (SELECT a FROM t);
SELECT a FROM t WHERE CASE a::text WHEN '2' THEN 2 END = ANY (SELECT a FROM t);
SELECT a FROM t WHERE CASE WHEN a IN (SELECT a + 2 FROM t) THEN a END IN (SELECT a FROM t) ORDER BY a;
SELECT a FROM t WHERE (SELECT CASE a WHEN 4 THEN 1 END) IN (SELECT a FROM t);
SELECT a FROM t WHERE (ARRAY(SELECT a + 3)::int8[])[1] IN (SELECT a FROM t) ORDER BY a;
DELETE FROM t WHERE CASE a WHEN 5 THEN 5 END IN (SELECT a FROM t) RETURNING a;
-- So may the right side, if the operator has its array cast.
CREATE FUNCTION starts(int, int8[]) RETURNS bool IMMUTABLE LANGUAGE plpgsql AS 'BEGIN RETURN $1 = $2[1]; END';
CREATE OPERATOR ^^ (leftarg = int, rightarg = int8[], function = starts);
SELECT a FROM t WHERE a ^^ ANY (SELECT ARRAY[a * 3] FROM t);
SELECT a, a ^^ ALL (SELECT ARRAY[2, a] FROM t) FROM t;
