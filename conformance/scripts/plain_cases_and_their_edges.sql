-- Expressions and scans have shorter ways for their plain cases. Each section crosses the edges of one.

-- Built-in SQL functions in expressions over one row.
CREATE TYPE mood AS ENUM ('calm');
CREATE FUNCTION mood_text(mood) RETURNS text LANGUAGE sql IMMUTABLE AS $$ SELECT 'cast' $$;
CREATE CAST (mood AS text) WITH FUNCTION mood_text(mood);
CREATE TABLE coded (n int, code text CHECK (lpad(code, 3) <> '  x'), amount numeric,
                    whole numeric GENERATED ALWAYS AS (round(amount)) STORED) PARTITION BY LIST (rpad(code, 1));
CREATE TABLE coded_a PARTITION OF coded FOR VALUES IN ('a', NULL);
CREATE TABLE coded_x PARTITION OF coded FOR VALUES IN ('x');
INSERT INTO coded VALUES (1, 'ab', 1.5), (2, NULL, NULL), (3, 'xy', -2.5);
CREATE UNIQUE INDEX ON coded_a (lpad(code, 4)) WHERE trunc(amount) > 0;
INSERT INTO coded VALUES (4, 'x', 1);
INSERT INTO coded VALUES (5, 'ab', 1);
INSERT INTO coded VALUES (6, 'ab', 0.5);
SELECT tableoid::regclass, * FROM coded ORDER BY n;
COMMENT ON TABLE coded IS 'described';
DO $$
DECLARE t text := 'a'; nothing int; m mood := 'calm'; r record; day date := '2020-01-31'; zero numeric := 0;
BEGIN
    FOR r IN SELECT g, g > 1 AS later FROM generate_series(1, 2) g LOOP
        t := r.later || t || r.g || r || 1.50;
    END LOOP;
    RAISE NOTICE '% % % % %', t, t || nothing, 'is ' || m, quote_nullable(nothing), interval '1 month' + day;
    RAISE NOTICE '% %', obj_description('coded'::regclass), (day, interval '1 day') OVERLAPS (day, day + 1);
    RAISE NOTICE '%', CASE WHEN zero > 0 THEN log(zero) END;
    RAISE NOTICE '%', log(zero);
END $$;

-- A volatile argument is computed once, even if the other is NULL in some rows.
CREATE SEQUENCE counter;
SELECT prefix || nextval('counter'), nextval('counter') || prefix FROM (VALUES ('a'), (NULL), ('c')) v (prefix);
EXPLAIN (VERBOSE, COSTS OFF) SELECT 'n' || nextval('counter');

-- Elements of arrays in PL/pgSQL.
CREATE DOMAIN short_list AS int[] CHECK (VALUE[1] < 10);
DO $$
DECLARE a int[] := '[-1:1]={1,2,3}'; shared int[]; grid int[] := '{{1,2},{3,4}}'; rounded numeric(3, 1)[] := '{1}';
        checked short_list := '{1}'; i int;
BEGIN
    FOR i IN -2..3 LOOP
        shared := a;
        a[i] := coalesce(a[i - 1], 0) + 10;
        a[0] := a[0] + 1;
        RAISE NOTICE '% % % %', a, shared, grid[i], a[i + 1];
    END LOOP;
    a[1] := NULL;
    a[2] := 2.6;
    a[2.6] := a[1];
    rounded[1] := 1.26;
    RAISE NOTICE '% % %', a, rounded, a[i];
    BEGIN grid[1] := 0; EXCEPTION WHEN OTHERS THEN RAISE NOTICE '%', SQLERRM; END;
    BEGIN checked[1] := 10; EXCEPTION WHEN OTHERS THEN RAISE NOTICE '%', SQLERRM; END;
    BEGIN a[i] := 0; EXCEPTION WHEN OTHERS THEN RAISE NOTICE '%', SQLERRM; END;
END $$;

-- Comparisons in jsonpath, of scalars and of everything else.
SELECT path, string_agg(coalesce(jsonb_path_match(doc, path::jsonpath, silent => true)::text, '?'), ' ' ORDER BY at) AS lax,
       string_agg(coalesce(jsonb_path_match(doc, ('strict ' || path)::jsonpath, silent => true)::text, '?'), ' ' ORDER BY at) AS strict
FROM unnest('{2, "\"ab\"", "null", true, "[1,2]", "{}", "{\"a\":2.0}", "{\"a\":\"ab\"}", "{\"a\":null}", "{\"a\":[1,2]}",
              "{\"a\":{\"b\":2},\"c\":2}", "[{\"a\":2}]", "{\"a\":[{\"b\":2}]}"}'::jsonb[]) WITH ORDINALITY d (doc, at),
     unnest(ARRAY['$ == 2', '$ != true', '$.a == 2', '1 < $.a', '$.a != "ab"', '$.a.b >= $.c', '$.a.b == 2', '$.a starts with "a"',
                  '$ starts with "a"', 'exists($ ? (@.a > 1))', 'exists($.a ? (@ == 2))', '($.a == $.a) is unknown']) path
GROUP BY path ORDER BY path COLLATE "C";
SELECT jsonb_path_query_array('["2020-01-01"]', path::jsonpath)
FROM unnest(ARRAY['$[*].datetime() ? (@ == "2020-01-01")', '$[*].datetime() ? (@ starts with "2020")', '$[*].datetime() ? (@ == @)',
                  '$[*].type() ? (@ == "string")', '$[*].size() ? (@ == 1)']) path;

-- The same words, in turn for several stemmers.
SELECT language, to_tsvector(language::regconfig, 'Generalizations continuellement häuser internationalisationsmaßnahmen added')
FROM generate_series(1, 2) round, unnest('{english, french, german, danish, finnish}'::text[]) language ORDER BY round, language;

-- Lists of values, and conditions on a later column, over runs of equal keys of many lengths.
CREATE TABLE runs AS SELECT a, b FROM generate_series(1, 2000) a, generate_series(1, 1 + a % 20 + (a % 500 = 0)::int * 700) b;
CREATE INDEX ON runs (a, b);
CREATE INDEX ON runs (b);
DELETE FROM runs WHERE a BETWEEN 700 AND 900;
VACUUM ANALYZE runs;
CREATE VIEW searches AS
SELECT (SELECT (count(*), sum(a * b))::text FROM runs WHERE a = ANY (ARRAY(SELECT generate_series(-3, 2100, 3)))) AS listed,
       (SELECT (count(*), sum(a))::text FROM runs WHERE b = ANY (ARRAY(SELECT generate_series(0, 800, 2)))) AS repeated,
       (SELECT sum((SELECT sum(b) FROM runs WHERE a = abs(g / 2))) FROM generate_series(-4100, 4100) g) AS looked_up,
       (SELECT md5(string_agg(a || ':' || b, ',')) FROM (SELECT * FROM runs WHERE a > 0 AND b IN (3, 9, 600) ORDER BY a, b) s) AS forward,
       (SELECT md5(string_agg(a || ':' || b, ',')) FROM (SELECT * FROM runs WHERE a > 0 AND b BETWEEN 8 AND 11 ORDER BY a DESC, b DESC) s) AS backward;
SET enable_seqscan = off;
SET enable_bitmapscan = off;
SET enable_sort = off;
SELECT * FROM searches;
RESET ALL;
SELECT count(*) FILTER (WHERE a = ANY (list)) AS found, count(*) FILTER (WHERE a <> ALL (list)) AS others,
       count(*) FILTER (WHERE (a = ANY (list || NULL::int)) IS NULL) AS unknown
FROM runs, (SELECT array_agg(g * g % 1999) AS list FROM generate_series(1, 64) g) l;

-- `<>` with a parameter gives the same rows under a generic plan.
PREPARE others(int) AS SELECT count(*) FROM runs r JOIN runs s USING (a, b) WHERE r.a < 30 AND r.b <> $1;
EXECUTE others(1); EXECUTE others(2); EXECUTE others(3); EXECUTE others(4); EXECUTE others(5);
EXECUTE others(6);
EXECUTE others(NULL);
