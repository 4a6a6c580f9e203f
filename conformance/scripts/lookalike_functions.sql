-- An equality chooses a hash partition only if it is the key's own.
CREATE FUNCTION same_digits(numeric, numeric) RETURNS bool IMMUTABLE STRICT LANGUAGE sql AS 'SELECT $1::text = $2::text';
CREATE FUNCTION hash_scale(numeric, bigint) RETURNS bigint IMMUTABLE STRICT LANGUAGE sql AS 'SELECT scale($1)::bigint';
CREATE OPERATOR === (LEFTARG = numeric, RIGHTARG = numeric, FUNCTION = same_digits);
CREATE OPERATOR CLASS by_scale FOR TYPE numeric USING hash AS OPERATOR 1 ===, FUNCTION 2 hash_scale(numeric, bigint);
CREATE TABLE amounts (n numeric) PARTITION BY HASH (n by_scale);
CREATE TABLE amounts_0 PARTITION OF amounts FOR VALUES WITH (MODULUS 2, REMAINDER 0);
CREATE TABLE amounts_1 PARTITION OF amounts FOR VALUES WITH (MODULUS 2, REMAINDER 1);
INSERT INTO amounts VALUES (1.0), (1.00);
SELECT count(*) FROM amounts WHERE n = 1.0;
-- A function is not known by its name.
CREATE FUNCTION public.point_distance(point, point) RETURNS float8 IMMUTABLE STRICT LANGUAGE internal AS 'point_slope';
CREATE OPERATOR </> (LEFTARG = point, RIGHTARG = point, FUNCTION = public.point_distance);
CREATE TABLE places AS SELECT point(i, 1) AS p FROM generate_series(1, 500) i;
CREATE INDEX ON places USING gist (p);
SET enable_seqscan = off;
SELECT p FROM places ORDER BY p </> '(0,0)' LIMIT 2;
CREATE FUNCTION public.unnest(int) RETURNS SETOF int ROWS 77 LANGUAGE plpgsql AS 'BEGIN END';
DO $$DECLARE plan json; BEGIN
    EXECUTE 'EXPLAIN (FORMAT JSON) SELECT FROM unnest(1)' INTO plan;
    RAISE NOTICE '% rows', plan #> '{0,Plan,Plan Rows}';
END$$;
