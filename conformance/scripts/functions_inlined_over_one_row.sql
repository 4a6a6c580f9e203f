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

-- A stored expression gives the same value as a query, whatever the column's collation is.
CREATE TABLE words (word text COLLATE "C",
                    letters text GENERATED ALWAYS AS (substring(word SIMILAR '#"[[:alpha:]]+#"%' ESCAPE '#')) STORED);
INSERT INTO words VALUES ('aéb1');
SELECT letters, substring(word SIMILAR '#"[[:alpha:]]+#"%' ESCAPE '#') FROM words;
-- So does a call that is not inlined.
REVOKE EXECUTE ON FUNCTION similar_to_escape(text, text) FROM PUBLIC;
UPDATE words SET word = word RETURNING letters, substring(word SIMILAR '#"[[:alpha:]]+#"%' ESCAPE '#');

-- A function's caller needs the privileges on the functions that it calls.
CREATE ROLE inlining_guest;
REVOKE EXECUTE ON FUNCTION lpad(text, int, text), rpad(text, int) FROM PUBLIC;
SELECT lpad(word, 5) FROM words;
SET ROLE inlining_guest;
\set VERBOSITY terse
SELECT lpad(current_user::text, 20);
DO $$ DECLARE t text := 'a'; BEGIN t := lpad(t, 3); END $$;
DO $$ DECLARE t text := 'a'; BEGIN t := rpad(t, 3); END $$;
RESET ROLE;
DROP ROLE inlining_guest;
