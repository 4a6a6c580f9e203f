-- Expressions that PL/pgSQL computes directly on its variables give what a query gives, each time.
\set VERBOSITY terse
CREATE FUNCTION thrice(expression text) RETURNS text LANGUAGE plpgsql AS $f$
BEGIN
    EXECUTE format($$CREATE OR REPLACE FUNCTION once(i int) RETURNS text LANGUAGE plpgsql AS $b$
        DECLARE n numeric(5, 1) := 2.55; t text := 'b'; u int; r record; v text;
        BEGIN SELECT i AS x, t AS y INTO r; FOR k IN 1..2 LOOP v := %s; END LOOP; RETURN coalesce(v, '-');
        EXCEPTION WHEN OTHERS THEN RETURN sqlstate; END $b$ $$, expression);
    RETURN concat_ws(' ', once(-7), once(0), once(2147483647));
END $f$;
SELECT e, thrice(e) FROM unnest(ARRAY['i % 3 + 10 / i', 'n * i + 1', 'sqrt(i)', '(n + i)::numeric(3, 0)', 'abs(i) + 1', 'u % i',
    'i <> 0 AND 1 / i = 0', '1 / i = 0 AND false', 'i = 0 OR u = 1', 'i = 0 AND u = 1', '1 / i % NULL',
    'substr(t || r.y, 1, i)', 't < ''C''', 'r.x / 2', 'date ''2020-01-01'' + i', 'i::int2']) e;
SELECT e, thrice(e) FROM unnest(ARRAY['i + 1 - 1', 'i::int8 + 1', '(-1 - i) / -1', '(-1 - i) % -1', 'i::int8 * i * i', 'i / 2::int8',
    '(i::int8 - 9223372036854775801) % -1', '(i::int8 - 9223372036854775801) / -1', 'u + i', 'u / i']) e;
-- Integer variables are overwritten in place from a loop's second round on.
CREATE FUNCTION rounds(declared text, expression text) RETURNS text LANGUAGE plpgsql AS $f$
BEGIN
    EXECUTE format($$CREATE OR REPLACE FUNCTION once(i int) RETURNS text LANGUAGE plpgsql AS $b$
        DECLARE v %s := 1; a int[] := '{5, NULL, 7}'; seen text := '';
        BEGIN FOR k IN 1..i LOOP v := %s; seen := seen || coalesce(v::text, '-') || ' '; END LOOP; RETURN seen;
        EXCEPTION WHEN OTHERS THEN RETURN seen || sqlstate; END $b$ $$, declared, expression);
    RETURN once(4);
END $f$;
CREATE DOMAIN below_nine AS int CHECK (VALUE < 9);
SELECT d, e, rounds(d, e) FROM unnest(ARRAY['int', 'int8', 'int NOT NULL', 'below_nine']) d,
    unnest(ARRAY['v * 2000 + k', 'v * 3000000::int8', 'v + 6 / (3 - k)', 'a[k]', 'a[k]::int8', 'abs(v - k)']) e
    ORDER BY d COLLATE "C", e COLLATE "C";
