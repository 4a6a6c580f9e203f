\connect shop
SELECT count(*) FROM orders WHERE day < current_date - 7 AND at < current_timestamp(0) AND day < localtimestamp AND at < statement_timestamp();
SELECT current_date = now()::date, localtime(1) = now()::time(1), current_time = now()::timetz, current_schema, current_catalog, count(*) FROM orders;
-- A setting that is not there counts only if a row comes to it.
SELECT count(CASE WHEN id < 0 THEN current_setting('shop.none') END), count(current_setting('shop.none', true)) FROM orders;
SELECT count(CASE WHEN id < 0 THEN (SELECT current_setting('shop.none')) END) FROM orders;
SELECT count(CASE WHEN id = 9 THEN current_setting('shop.none') END) FROM orders;
PREPARE totals AS SELECT current_user, session_user, pg_has_role('ann', 'member'), count(*), sum(id) FROM orders;
PREPARE setting (text) AS SELECT max(id || current_setting($1)) FROM orders;
EXECUTE totals;
SET ROLE ann;
SET shop.tenant = 2;
EXECUTE totals;
SET shop.tenant = 1;
EXECUTE totals;
EXECUTE setting ('shop.tenant');
EXECUTE setting ('role');
EXECUTE setting (NULL);
-- The notes of other tenants are no numbers.
SELECT count(*), sum(note::int) FROM orders WHERE note::int > 5;
SELECT count(*) FROM orders JOIN steps ON note::int = days;
SELECT count(*) FROM orders a JOIN orders b ON a.id = b.id + 1;
SELECT tenant, (SELECT count(*) FROM orders WHERE tenant = 0), tenant IN (SELECT tenant FROM orders) FROM members ORDER BY 1;
SET ROLE bob;
EXECUTE totals;
SELECT tenant, clerk, count(*) FROM orders GROUP BY 1, 2 ORDER BY 1, 2;
RESET ROLE;
EXECUTE totals;
