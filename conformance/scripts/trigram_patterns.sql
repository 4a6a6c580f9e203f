-- A trigram index narrows regular expressions of any form, and loses no match.
\pset format unaligned
\pset tuples_only
CREATE EXTENSION pg_trgm;
CREATE TABLE names AS SELECT md5(i::text) AS name FROM generate_series(1, 100) i UNION ALL SELECT unnest(ARRAY[
    'xLMNOPx', 'stuab', 'gray wolf', 'Grey wolf', 'greywolf', 'color', 'colour', 'mississippi', 'missippi', E'one\ntwo', 'one_two',
    'naïve wolf', 'wolfé', E'one\u2003two', 'x(y|z)w', '']);
CREATE TABLE patterns AS SELECT pattern, n FROM unnest(ARRAY[
    '(lmnop|stuab)', 'gr[ae]y', '^(?:gr(a|e)y) wolf$', 'm(iss){2}ippi', '(?i)LMNOP', '(?x) stu ab', '(wolf)+', '[a-z]+ssipp',
    'colou?r', 'm(iss)+ippi', 'm(iss)*ippi', '(iss)\1', 'mis{2}is', '(stuab|)', '(stuab){0}', 'gr(?!ayx)', '(?<=grey)wolf', 'wo(?=lf)lf',
    '(?n)^two', '(?n)one$\n^two', '\mwolf\M', 'one[[:blank:]]two', 'one[_ ]two', 'one\Wtwo', 'na[ïi]ve', 'wolf[^\Wa-zA-Z0-9]',
    '***=x(y|z)w', '(?b)x(y|z)w', '[mn][ij][st][st][ij][st][st]ippi', '^$', '\x67rey'
]) WITH ORDINALITY p (pattern, n);
CREATE VIEW matches AS
    SELECT n, pattern, (SELECT count(*) FROM names WHERE name ~ pattern) AS exact, (SELECT count(*) FROM names WHERE name ~* pattern) FROM patterns;
CREATE TABLE scanned AS TABLE matches;
SELECT * FROM scanned ORDER BY n;
CREATE FUNCTION is_narrowed(pattern text) RETURNS bool LANGUAGE plpgsql AS $$
DECLARE plan jsonb;
BEGIN
    EXECUTE format('EXPLAIN (ANALYZE, FORMAT json) SELECT FROM names WHERE name ~* %L', pattern) INTO plan;
    RETURN (plan #> '{0,Plan,Plans,0,Actual Rows}')::numeric < 10;
END $$;
SET enable_seqscan = off;
SET enable_indexscan = off;
SET jit = off;
CREATE INDEX trigrams ON names USING gin (name gin_trgm_ops);
TABLE matches EXCEPT TABLE scanned;
SELECT array_agg(is_narrowed(pattern) ORDER BY n) FROM patterns WHERE n <= 8;
SELECT FROM names WHERE name ~ '(wolf';
DROP INDEX trigrams;
CREATE INDEX trigrams ON names USING gist (name gist_trgm_ops);
TABLE matches EXCEPT TABLE scanned;
SELECT array_agg(is_narrowed(pattern) ORDER BY n) FROM patterns WHERE n <= 8;
