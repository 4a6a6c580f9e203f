SET extra_float_digits = 1;
SET timezone = 'UTC';
-- A million rows: plain aggregates of every common kind.
SELECT count(*), count(note), sum(id), sum(small), sum(big), avg(id), avg(small), avg(big) FROM facts;
SELECT min(id), max(id), min(big), max(big), min(small), max(small), min(kind), max(kind), min(note), max(note) FROM facts;
SELECT sum(price), avg(price), min(price), max(price), sum(ratio), avg(ratio), min(ratio), max(ratio) FROM facts;
SELECT min(day), max(day), min(at), max(at), bool_and(good), bool_or(good), every(id > 0) FROM facts;
SELECT round(stddev(id), 6), round(variance(small), 6), round(stddev(price), 6), round(stddev_pop(big), 3) FROM facts;
SELECT count(*) FILTER (WHERE good), sum(id) FILTER (WHERE small > 0), avg(price) FILTER (WHERE note IS NULL), max(kind) FILTER (WHERE id < 0) FROM facts;
SELECT count(DISTINCT grp), count(DISTINCT kind), count(DISTINCT note), sum(DISTINCT small), avg(DISTINCT grp) FROM facts;
SELECT bit_and(id), bit_or(id), bit_xor(big) FROM facts;
-- Filters and expressions over it.
SELECT count(*) FROM facts WHERE id % 7 = 3 AND small > 100 OR kind = 'k5';
SELECT count(*) FROM facts WHERE note IS NULL AND NOT good AND day >= date '2003-01-01' AND at < timestamp '2001-02-03 12:00';
SELECT count(*) FROM facts WHERE kind IN ('k1', 'k2', 'k96', 'nothing') AND note LIKE 'n1%';
SELECT sum(CASE WHEN small = 0 THEN -1 ELSE id / small END) FROM facts;
SELECT sum(CASE WHEN good THEN id WHEN note IS NULL THEN -id ELSE 0 END), sum(coalesce(length(note), 100)) FROM facts;
SELECT count(*) FROM facts WHERE small <> 0 AND 1000000 / small > 50;
SELECT sum(nullif(grp, 500)), sum(greatest(small, 0)), sum(least(small, grp)) FROM facts;
SELECT count(*) FROM facts WHERE price BETWEEN 10.5 AND 20.25 AND ratio > 3.5;
SELECT sum(price * (1 - 0.05)), sum(price * 1.1 * ratio::numeric) FROM facts WHERE id <= 300000;
SELECT count(*) FROM facts WHERE (grp = 17) IS NOT TRUE AND (note = 'n3') IS UNKNOWN;
SELECT count(*) FROM facts WHERE note IS DISTINCT FROM 'n7';
-- Groups.
SELECT kind, count(*), sum(id), avg(small), min(note), max(day) FROM facts GROUP BY kind ORDER BY kind;
SELECT grp % 10, good, count(*), sum(price), avg(ratio) FROM facts GROUP BY 1, 2 ORDER BY 1, 2;
SELECT note, count(*), sum(big) FROM facts GROUP BY note ORDER BY note NULLS FIRST;
SELECT day, count(*) AS n FROM facts GROUP BY day HAVING count(*) > 333 ORDER BY n DESC, day LIMIT 10;
SELECT grp, sum(id) FROM facts GROUP BY grp ORDER BY sum(id) DESC, grp LIMIT 7 OFFSET 3;
SELECT date_trunc('hour', at), count(*), max(price) FROM facts GROUP BY 1 ORDER BY 1;
SELECT extract(year FROM day), extract(month FROM day), count(*) FROM facts GROUP BY 1, 2 ORDER BY 1, 2 LIMIT 20;
SELECT count(*), sum(n) FROM (SELECT id % 250000 AS k, count(*) AS n FROM facts GROUP BY 1) s;
SELECT price, count(*) FROM facts GROUP BY price ORDER BY count(*) DESC, price LIMIT 5;
SELECT ratio, count(*) FROM facts GROUP BY ratio ORDER BY ratio DESC LIMIT 5;
SELECT count(*) FROM (SELECT DISTINCT kind, good, grp FROM facts) d;
SELECT DISTINCT good, small % 3 FROM facts ORDER BY 1, 2;
-- Joins.
SELECT region, count(*), sum(id), sum(weight) FROM facts JOIN dims USING (grp) GROUP BY region ORDER BY region;
SELECT region, sum(price * weight), avg(ratio) FROM facts f JOIN dims d ON f.grp = d.grp WHERE d.maybe > 3 AND f.good GROUP BY region ORDER BY region;
SELECT count(*), count(f.id), count(d.grp) FROM dims d LEFT JOIN facts f ON f.grp = d.grp AND f.small > 14900;
SELECT count(*), count(f.id), count(d.grp) FROM facts f RIGHT JOIN dims d ON f.grp = d.grp AND f.kind = 'k3';
SELECT count(*), sum(f.id), sum(d.grp) FROM facts f FULL JOIN dims d ON f.grp = d.grp + 500;
SELECT count(*), sum(grp) FROM dims d WHERE EXISTS (SELECT FROM facts f WHERE f.grp = d.grp AND f.small = 7);
SELECT count(*), sum(grp) FROM dims d WHERE NOT EXISTS (SELECT FROM facts f WHERE f.grp = d.grp);
SELECT count(*) FROM facts f JOIN dims d ON f.big = d.big;
SELECT count(*), sum(f.small) FROM facts f JOIN dims d ON f.small = d.big;
SELECT d.region, e.region, count(*) FROM facts f JOIN dims d ON f.grp = d.grp JOIN dims e ON d.maybe = e.grp GROUP BY 1, 2 ORDER BY 1, 2;
SELECT count(*), sum(d.grp) FROM facts f JOIN dims d ON f.grp = d.grp AND f.small < d.grp * 10;
SELECT count(*) FROM facts f JOIN dims d ON f.price = d.weight;
SELECT count(*), max(a.n), min(b.n) FROM (SELECT grp, count(*) n FROM facts GROUP BY grp) a JOIN (SELECT grp % 100 AS g, sum(id) n FROM facts GROUP BY 1) b ON a.grp = b.g;
SELECT sum(s), count(*) FROM (SELECT id AS s FROM facts WHERE id % 2 = 0 UNION ALL SELECT grp FROM dims) u;
-- Nothing to read.
SELECT count(*), count(a), sum(a), avg(a), min(b), max(c), sum(d), avg(c), bool_and(a > 1), stddev(d) FROM empty;
SELECT b, count(*), sum(c) FROM empty GROUP BY b;
SELECT count(*), sum(f.id) FROM facts f JOIN empty e ON f.id = e.a;
SELECT count(*), sum(f.id), count(e.b) FROM facts f LEFT JOIN empty e ON f.id = e.a;
SELECT count(*) FROM facts f WHERE NOT EXISTS (SELECT FROM empty e WHERE e.a = f.id);
SELECT count(*), sum(id) FROM facts WHERE id < 0;
-- What is special in each type: as keys of groups, of sorts, of joins, and in aggregates.
SELECT i2, i4, i8, count(*) FROM special GROUP BY i2, i4, i8 ORDER BY i2, i4, i8;
SELECT f4 + 0, count(*) FROM special GROUP BY f4 ORDER BY f4;
SELECT f8 + 0, count(*) FROM special GROUP BY f8 ORDER BY f8 DESC;
SELECT num, count(*) FROM special GROUP BY num ORDER BY num;
SELECT t, count(*) FROM special GROUP BY t ORDER BY t;
SELECT c, count(*) FROM special GROUP BY c ORDER BY c;
SELECT v, count(*) FROM special GROUP BY v ORDER BY v DESC NULLS LAST;
SELECT b, count(*) FROM special GROUP BY b ORDER BY b;
SELECT d, ts, tz, count(*) FROM special GROUP BY d, ts, tz ORDER BY d, ts, tz;
SELECT u, bo, count(*) FROM special GROUP BY u, bo ORDER BY u, bo;
SELECT iv = interval '1 month', count(*) FROM special GROUP BY 1 ORDER BY 1;
SELECT ti, count(*) FROM special GROUP BY ti ORDER BY ti;
SELECT n FROM special ORDER BY f4 DESC NULLS LAST, n;
SELECT n FROM special ORDER BY num NULLS FIRST, n DESC;
SELECT n FROM special ORDER BY iv, n;
SELECT n FROM special ORDER BY t COLLATE "C" DESC, c, b, n;
SELECT a.n, b.n FROM special a JOIN special b ON a.f8 = b.f8 ORDER BY 1, 2;
SELECT a.n, b.n FROM special a JOIN special b ON a.f4 = b.f8 ORDER BY 1, 2;
SELECT a.n, b.n FROM special a JOIN special b ON a.num = b.num ORDER BY 1, 2;
SELECT a.n, b.n FROM special a JOIN special b ON a.c = b.c ORDER BY 1, 2;
SELECT a.n, b.n FROM special a JOIN special b ON a.i2 = b.i8 AND a.bo = b.bo ORDER BY 1, 2;
SELECT a.n, b.n FROM special a LEFT JOIN special b ON a.t = b.v ORDER BY 1, 2;
SELECT a.n, b.n FROM special a FULL JOIN special b ON a.u = b.u AND a.tz = b.tz ORDER BY 1, 2;
SELECT a.n FROM special a WHERE EXISTS (SELECT FROM special b WHERE b.iv = a.iv AND b.n <> a.n) ORDER BY 1;
SELECT a.n FROM special a WHERE NOT EXISTS (SELECT FROM special b WHERE b.b = a.b AND b.n <> a.n) ORDER BY 1;
SELECT count(*) FROM special a JOIN special b ON a.n < b.n;
SELECT min(i2), max(i8), min(f4), max(f4), min(f8), max(f8), min(num), max(num), min(t), max(t), min(v), max(c) FROM special;
SELECT min(d), max(d), min(ts), max(ts), min(tz), max(tz), min(iv) = '-178000000 years', max(ti) FROM special;
SELECT sum(i2), sum(i4), sum(i8), avg(i2), avg(i4), avg(i8), sum(num), avg(num), sum(f8), avg(f4) FROM special;
SELECT sum(f8), avg(f8), stddev(f8), sum(f4) FROM special WHERE n IN (3, 4, 5, 8, 9);
SELECT sum(num), avg(num), count(DISTINCT num), count(DISTINCT f8), count(DISTINCT c), sum(DISTINCT num) FROM special WHERE n > 3;
SELECT n, f8 = f8, f8 > 0, f8 < 1, f8 <> 0, num > 0, t < 'b', b >= '\x00', bo IS TRUE FROM special ORDER BY n;
SELECT n, i4::int8 - 1, i2::int4 * 60000, f4::float8 IS NULL, num::text, c || '|', length(c), octet_length(b) FROM special ORDER BY n;
SELECT string_agg(t, ',') FROM (SELECT t FROM special WHERE n IN (3, 5, 8)) s;
-- Windows.
SELECT sum(n), sum(r), sum(d), sum(tile), round(sum(share::numeric), 3) FROM (SELECT row_number() OVER w AS n, rank() OVER w AS r, dense_rank() OVER w AS d, ntile(7) OVER w AS tile, cume_dist() OVER w AS share FROM facts WHERE id <= 200000 WINDOW w AS (PARTITION BY kind ORDER BY grp DESC)) s;
SELECT sum(running), sum(moving), sum(low), sum(counted) FROM (SELECT sum(price) OVER (PARTITION BY grp ORDER BY day) AS running, avg(small) OVER w AS moving, min(big) OVER w AS low, count(note) OVER w AS counted FROM facts WHERE id <= 200000 WINDOW w AS (PARTITION BY grp ORDER BY id ROWS BETWEEN 3 PRECEDING AND 1 FOLLOWING)) s;
SELECT n, lag(t) OVER w, lead(num, 2, 0) OVER w, first_value(d) OVER w, last_value(f8) OVER w, nth_value(c, 2) OVER w, max(iv) OVER (PARTITION BY bo ROWS BETWEEN UNBOUNDED PRECEDING AND UNBOUNDED FOLLOWING) FROM special WINDOW w AS (ORDER BY n DESC) ORDER BY n;
SELECT n, rank() OVER (ORDER BY num NULLS FIRST), count(*) OVER (ORDER BY f8 GROUPS BETWEEN 1 PRECEDING AND CURRENT ROW), sum(i8) FILTER (WHERE bo) OVER (ORDER BY n ROWS BETWEEN 2 FOLLOWING AND UNBOUNDED FOLLOWING) FROM special ORDER BY n;
SELECT a, row_number() OVER (), sum(c) OVER (ORDER BY a) FROM empty;
-- Correlated aggregates, and a WITH query that is read twice.
SELECT count(*), sum(grp) FROM dims d WHERE weight > (SELECT 0.5 * avg(weight) FROM dims e WHERE e.maybe = d.maybe AND e.grp < 900);
SELECT n, (SELECT count(*) FROM special o WHERE o.num = s.num), (SELECT count(i2) + 1 FROM special o WHERE s.c = o.c AND o.i8 = s.i4), (SELECT max(n) FROM special o WHERE o.f8 = s.f8 AND n <> 5) FROM special s ORDER BY n;
SELECT n FROM special s WHERE (SELECT count(*) FROM dims WHERE grp = s.i2) = 0 OR (SELECT min(a) FROM empty WHERE b = s.t) IS NOT NULL ORDER BY n;
SELECT region, sum((SELECT count(*) FILTER (WHERE bo) FROM special WHERE i4 = d.maybe)) FROM dims d GROUP BY region ORDER BY region;
SELECT s.n, d.grp, (SELECT coalesce(sum(e.big), s.n) FROM dims e JOIN special o ON o.n = e.maybe WHERE e.region = d.region) FROM special s LEFT JOIN dims d ON d.grp = s.i4 ORDER BY s.n;
SELECT count(*) FROM special s WHERE n IN (SELECT maybe FROM dims d WHERE big BETWEEN 3 AND (SELECT sum(n) * 9 FROM special o WHERE o.i4 = d.maybe));
WITH sums AS (SELECT region, sum(weight) AS total FROM dims GROUP BY region) SELECT region, total FROM sums JOIN (SELECT max(total) AS total FROM sums) m USING (total) ORDER BY region;
-- Aggregates that sort their rows.
SELECT grp % 3, md5(string_agg(kind, ',' ORDER BY price DESC, id)), md5(array_agg(id ORDER BY note NULLS FIRST, -id) FILTER (WHERE good)::text) FROM facts WHERE grp < 200 GROUP BY 1 ORDER BY 1;
SELECT array_agg(n ORDER BY f8 DESC, n), array_agg(n ORDER BY num, c DESC NULLS LAST, n), jsonb_agg(t ORDER BY iv, n), string_agg(v, t ORDER BY n DESC), count(n ORDER BY d), min(n ORDER BY u) FROM special;
SELECT bo, string_agg(DISTINCT t, '/'), array_agg(DISTINCT i4), array_agg(DISTINCT d ORDER BY d DESC), bool_or(DISTINCT n > 5) FROM special GROUP BY bo ORDER BY bo;
SELECT array_agg(a ORDER BY b), string_agg(DISTINCT b, ',') FROM empty;
SELECT region, maybe, bool_and(grp > 20), max(weight) + 0.00, md5(array_agg(grp ORDER BY big DESC)::text) FROM dims WHERE maybe < 2 GROUP BY CUBE (region, maybe) ORDER BY 1, 2;
-- Arrays, row comparisons, and functions of values of any type.
SELECT sum((ARRAY[id, grp, NULL])[id % 5]), count(*) FILTER (WHERE 7 = ANY (ARRAY[grp, small])) FROM facts WHERE id <= 100000;
SELECT n, ARRAY[num, 1], ARRAY[[i4, n], [n, NULL]], (ARRAY[t, 'x', v])[n % 4:], (ARRAY[[d], [d]])[2][i4 % 2 + 1], (ARRAY[iv])[i2:i2], (to_jsonb(ARRAY[n, i4]))[n % 3] FROM special ORDER BY n;
SELECT count(*) FILTER (WHERE (grp, note, id) > (500, 'n3', 7)), count(*) FILTER (WHERE ((note, day) <= ('n1', '2001-01-01')) IS NULL) FROM facts;
SELECT n, (i4, n) >= (0, 4), (n, 1 / (n - 1)) < (4, 0), (num, t) <= (1.5, 'aa') FROM special WHERE n > 0 ORDER BY n;
SELECT n, concat(i2, 'x', NULL, f8, b, bo), concat_ws('-', d, ts, iv, c, ARRAY[num > 0]), format('%s %L %I', u, v, 'A b'), array_to_string(ARRAY[f4, NULL], ',', '?') FROM special ORDER BY n;
SELECT n, to_json(ts), to_jsonb(f4), json_build_object('d', d, n, ti), jsonb_build_array(bo, b, ARRAY[t], 'x'), jsonb_build_object('i', iv), array_to_json(ARRAY[i8]) FROM special ORDER BY n;
-- Conditions that are tested once.
SELECT count(*), sum(id) FROM facts WHERE now() > '2000-01-01';
SELECT count(*), sum(id) FROM (SELECT id FROM facts GROUP BY id HAVING 1 / min(grp - grp) > 0) s WHERE now() < '2000-01-01';
SELECT count(*), count(f.id) FROM dims d LEFT JOIN (SELECT id, grp FROM facts WHERE now() < '2000-01-01') f USING (grp);
-- The inputs of UNION ALL in their order; of equal values the first.
SELECT md5(string_agg(kind, ',')), sum(third) FROM (SELECT kind, ratio / 3 AS third FROM facts WHERE good UNION ALL SELECT note, ratio / 7 FROM facts WHERE NOT good) s;
SELECT * FROM (SELECT weight::numeric(5, 3) + 0 FROM dims EXCEPT SELECT num FROM special) s ORDER BY 1;
SELECT * FROM (SELECT num, c FROM special WHERE n IN (4, 5, 8, 10) INTERSECT SELECT num, c FROM special WHERE n IN (3, 5, 9, 11) OR n > 20) s ORDER BY 1, 2;
-- INTERSECT ALL and EXCEPT ALL, also with more copies of a row than a batch has.
SELECT kind, count(*) FROM (SELECT kind FROM facts WHERE grp < 900 AND kind < 'k2' EXCEPT ALL SELECT kind FROM facts WHERE id % 97 * 70 > grp) s GROUP BY 1 ORDER BY 1;
SELECT good, count(*) FROM (SELECT good FROM facts WHERE id % 3 = 0 INTERSECT ALL SELECT nullif(grp < 200, true) FROM facts) s GROUP BY 1 ORDER BY 1;
SELECT * FROM (SELECT bo, i4 FROM special EXCEPT ALL SELECT bo, i4 FROM special WHERE n % 3 = 0) s ORDER BY 1, 2;
SELECT * FROM (SELECT f8 FROM special INTERSECT ALL SELECT f4 FROM special) s WHERE f8 <> 0 ORDER BY 1;
-- Casts that keep the bits.
SELECT n, i4::oid, i2::oid::int8, i4::oid::int4 FROM special WHERE i4::oid <> 7 ORDER BY n;
