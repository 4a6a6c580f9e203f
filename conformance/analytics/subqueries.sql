-- Subqueries in expressions, and some other forms, over the small tables. Each can run in DataFusion.
SET timezone = 'UTC';
-- IN, by type. Row 10 is all NULL.
SELECT n, f8 IN (SELECT f8 FROM special WHERE n IN (3, 4)), f4 IN (SELECT f4 FROM special WHERE n IN (5, 8, 10)) FROM special ORDER BY n;
SELECT n, num IN (SELECT num FROM special WHERE n IN (3, 5, 8)), num NOT IN (SELECT i4 FROM special WHERE n IN (3, 6)) FROM special ORDER BY n;
SELECT n, c IN (SELECT t::bpchar FROM special WHERE n = 4), t IN (SELECT v FROM special WHERE n IN (1, 4)) FROM special ORDER BY n;
SELECT n, d IN (SELECT d FROM special WHERE n < 4), tz IN (SELECT tz FROM special WHERE n > 6), iv IN (SELECT iv FROM special WHERE n IN (3, 7)) FROM special ORDER BY n;
SELECT n, i8 IN (SELECT i2 FROM special WHERE n < 7), u IN (SELECT u FROM special WHERE n = 3), b NOT IN (SELECT b FROM special WHERE n < 4) FROM special ORDER BY n;
SELECT n, num IN (SELECT c FROM empty), (i4, t) NOT IN (SELECT a, b FROM empty) FROM special WHERE n > 8 ORDER BY n;
-- Several columns: unknown only if no column that both have differs.
SELECT n, (i4, bo) IN (SELECT i8, bo FROM special WHERE n IN (3, 6)), (v, u) IN (SELECT v, u FROM special WHERE n IN (1, 8)) FROM special ORDER BY n;
SELECT n, (bo, ti, v) IN (SELECT bo, ti, v FROM special WHERE n IN (2, 6, 7)), (t, v) IN (SELECT t, v FROM special WHERE n > 8) FROM special ORDER BY n;
SELECT (maybe, nullif(grp % 3, 0), nullif(region, 'r1'), weight) IN (SELECT nullif(maybe, 4), nullif(grp % 3, 1), region, nullif(weight, 1) FROM dims WHERE grp % 37 = 0), count(*) FROM dims GROUP BY 1 ORDER BY 1;
SELECT ('a', 'bc') IN (SELECT 'ab', 'c' FROM special), (t, '') IN (SELECT '', t FROM special WHERE n < 4) FROM special WHERE n < 4 ORDER BY n;
-- ANY and ALL.
SELECT n, i4 > ALL (SELECT i2 FROM special WHERE n IN (3, 6)), i4 > ALL (SELECT i2 FROM special WHERE n IN (10, 6)), i4 > ALL (SELECT a FROM empty) FROM special ORDER BY n;
SELECT n, num < ANY (SELECT i4 FROM special WHERE n > 5), f8 <> ANY (SELECT f4 FROM special WHERE n IN (4, 5)), i4 < ANY (SELECT a FROM empty) FROM special ORDER BY n;
SELECT n, t LIKE ANY (SELECT t || '%' FROM special WHERE n IN (2, 8)), c <> ALL (SELECT c FROM special WHERE n IN (2, 4)), 1 = ALL (SELECT i4 FROM special WHERE n = 6) FROM special ORDER BY n;
SELECT n, (i4, t) < ANY (SELECT i4, v FROM special WHERE n IN (4, 7)), (i4, bo) <> ALL (SELECT i4, bo FROM special WHERE n IN (3, 6)) FROM special ORDER BY n;
SELECT count(*) FROM dims WHERE maybe = 1 OR weight >= ALL (SELECT weight FROM dims WHERE grp < 1500);
SELECT n, (i4, t) >= (SELECT i4, t FROM special WHERE n = 4), (i4, t) = (SELECT a, b FROM empty) FROM special ORDER BY n;
-- EXISTS and ARRAY.
SELECT n, EXISTS (SELECT FROM empty), CASE WHEN n > 1 THEN EXISTS (SELECT FROM dims WHERE maybe = 3) END FROM special WHERE n < 3 ORDER BY n;
SELECT ARRAY(SELECT num FROM special WHERE n IN (3, 8, 9, 10) ORDER BY n DESC), ARRAY(SELECT b FROM empty), ARRAY(SELECT ARRAY[n, i2] FROM special WHERE n > 8) FROM special WHERE n = 1;
SELECT count(*) FROM dims WHERE big = ANY (ARRAY(SELECT grp FROM dims WHERE maybe = 2));
-- An error counts only if a row comes to it.
SELECT count(*) FROM special WHERE n > 0 OR num IN (SELECT 1 / num FROM special);
SELECT count(*) FROM special WHERE n > 0 OR (n, n) = (SELECT n, n FROM special);
-- Correlated EXISTS.
SELECT n, EXISTS (SELECT FROM special j WHERE j.num = s.num AND j.n > 4), NOT EXISTS (SELECT 1 FROM special j WHERE j.c = s.c AND j.bo = s.bo LIMIT 1) FROM special s ORDER BY n;
SELECT n FROM special s WHERE n = 1 OR EXISTS (SELECT FROM dims WHERE maybe = s.i8 AND region LIKE '_3') ORDER BY n;
SELECT count(*) FILTER (WHERE EXISTS (SELECT FROM dims a JOIN special ON n = a.maybe WHERE a.big = d.grp AND bo)), count(*) FROM dims d;
SELECT s.n, EXISTS (SELECT FROM dims WHERE grp = j.i4) FROM special s LEFT JOIN special j ON j.n = s.n + 3 ORDER BY 1;
-- By a unique key.
SELECT n, (SELECT region FROM dims WHERE grp = i8), (SELECT 1 FROM dims WHERE i2 = grp AND maybe > 1), (SELECT coalesce(maybe, -1) FROM dims WHERE grp = n) FROM special ORDER BY n;
SELECT (SELECT region FROM dims WHERE grp = d.big), count(*), max((SELECT weight FROM dims WHERE grp = d.maybe)) FROM dims d GROUP BY 1 ORDER BY 1;
SELECT count(*) FROM dims d WHERE weight > (SELECT weight FROM dims WHERE grp = d.maybe AND region = d.region);
-- Aggregates of arithmetic that cannot overflow.
SELECT n, (SELECT sum(CASE WHEN maybe > 5 THEN grp * 0.5 - big ELSE 0 END) FROM dims WHERE maybe = i4) FROM special ORDER BY n;
-- Percentiles, DISTINCT ON, and a limit above groups.
SELECT region, percentile_cont(0.3) WITHIN GROUP (ORDER BY maybe), percentile_disc('{0,0.5,NULL}'::float8[]) WITHIN GROUP (ORDER BY big DESC), mode() WITHIN GROUP (ORDER BY maybe) FROM dims GROUP BY 1 ORDER BY 1;
SELECT percentile_disc(0.5) WITHIN GROUP (ORDER BY t), percentile_cont(NULL::float8) WITHIN GROUP (ORDER BY f8), percentile_cont(0.5) WITHIN GROUP (ORDER BY n) FILTER (WHERE n < 0) FROM special;
SELECT DISTINCT ON (num) num, n FROM special ORDER BY num DESC, n DESC;
SELECT DISTINCT ON (region, maybe > 3) region, maybe > 3, grp FROM dims ORDER BY maybe > 3 NULLS FIRST, region, weight DESC, grp;
SELECT grp / 2, count(*), sum(big) FROM dims GROUP BY 1 ORDER BY 1 LIMIT 2 OFFSET 3;
