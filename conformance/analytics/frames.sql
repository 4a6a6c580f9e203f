\connect shop
SET timezone = 'Europe/Berlin';
-- Each frame with each EXCLUDE. Where rows tie, no result depends on their order.
SELECT format($$
    SELECT %1$L, left(md5(string_agg(results, ',' ORDER BY id)), 8) FROM (
        SELECT id, concat_ws('|', count(*) OVER w, sum(total) OVER w, avg(id) FILTER (WHERE good) OVER w, min(day) OVER w,
            max(weight) OVER w, stddev(total) OVER w, var_pop(id) FILTER (WHERE good) OVER w, bool_and(good) OVER w,
            first_value(%2$s) OVER w, last_value(%2$s) OVER w, nth_value(%2$s, 3) OVER w) AS results
        FROM (SELECT *, items > 1 AS good FROM orders WHERE id < 700 OFFSET 0) o
        WINDOW w AS (PARTITION BY tenant ORDER BY %1$s)) s$$,
    frame || ' EXCLUDE ' || excluded, split_part(frame, ' ', 1))
FROM unnest(ARRAY[
    'id ROWS BETWEEN 2 PRECEDING AND 1 FOLLOWING',
    'id ROWS BETWEEN 2 FOLLOWING AND 4 FOLLOWING',
    'day ROWS BETWEEN UNBOUNDED PRECEDING AND UNBOUNDED FOLLOWING',
    'items RANGE UNBOUNDED PRECEDING',
    'day GROUPS BETWEEN 1 PRECEDING AND 2 FOLLOWING',
    'day GROUPS BETWEEN 3 PRECEDING AND 1 PRECEDING',
    'weight RANGE BETWEEN 0.25 PRECEDING AND 0.5 FOLLOWING',
    'weight DESC RANGE BETWEEN 1 PRECEDING AND 0.5 PRECEDING',
    'weight NULLS FIRST RANGE BETWEEN UNBOUNDED PRECEDING AND 1 PRECEDING',
    'weight DESC NULLS LAST RANGE BETWEEN 1 FOLLOWING AND UNBOUNDED FOLLOWING',
    'id RANGE BETWEEN 3 PRECEDING AND 9 PRECEDING',
    'items RANGE BETWEEN 0 PRECEDING AND 2147483647 FOLLOWING',
    'total RANGE BETWEEN CURRENT ROW AND 2.5 FOLLOWING',
    'day RANGE ''1 month'' PRECEDING',
    'at RANGE ''1 day'' PRECEDING'
]) WITH ORDINALITY f (frame, n), unnest(ARRAY['NO OTHERS', 'CURRENT ROW', 'GROUP', 'TIES']) excluded
ORDER BY n, excluded \gexec
-- Floats are rounded as in PostgreSQL.
SELECT md5(string_agg(results, ',' ORDER BY id)) FROM (SELECT id, concat_ws('|', sum(weight) OVER (ORDER BY id), avg(weight) OVER w, corr(weight, id) OVER w, sum(at - '2020-01-01') OVER w) AS results FROM orders WINDOW w AS (ORDER BY id ROWS 6 PRECEDING)) s;
SELECT max(n) FROM (SELECT count(*) OVER (ORDER BY id RANGE -1 PRECEDING) AS n FROM orders) s;
PREPARE within (interval, int8) AS SELECT sum(n) FROM (SELECT count(*) OVER (ORDER BY day RANGE $1 PRECEDING) + count(*) OVER (ORDER BY day GROUPS $2 PRECEDING) AS n FROM orders) s;
EXECUTE within ('7 days', 1);
EXECUTE within (NULL, 1);
EXECUTE within ('7 days', -1);
