-- start: -c redoubt.always_look_ahead=on
-- Rows that are computed before their turn change no answer.
CREATE TABLE k (id int PRIMARY KEY, v int);
INSERT INTO k SELECT i, i % 7 FROM generate_series(1, 300) i;
ANALYZE k;
SET enable_hashjoin = off;
SET enable_mergejoin = off;
SET enable_seqscan = off;
-- An error waits for its row, which may never be wanted.
SELECT s.q, k.v FROM (SELECT id, 12 / (4 - id) AS q FROM k ORDER BY id OFFSET 0) s LEFT JOIN k ON k.id = s.q LIMIT 3;
SELECT a.id, b.v FROM k a LEFT JOIN k b ON b.id = 12 / (4 - a.id) ORDER BY a.id LIMIT 3;
SELECT n, ARRAY(SELECT k.v FROM (SELECT 60 / (n - id) AS q FROM k ORDER BY id OFFSET 0) s LEFT JOIN k ON k.id = s.q LIMIT 3)
    FROM generate_series(4, 7) n;
BEGIN;
DECLARE c NO SCROLL CURSOR FOR SELECT k.v FROM (SELECT 12 / (4 - id) AS q FROM k ORDER BY id OFFSET 0) s LEFT JOIN k ON k.id = s.q;
FETCH 3 c;
FETCH 1 c;
ROLLBACK;
INSERT INTO k SELECT 303 - i, 1 / (4 - i) FROM generate_series(1, 5) i;
-- Loops over loops find their outer rows again.
SELECT count(*), sum(a.id * b.id + c.v) FROM k a JOIN k b ON b.id BETWEEN a.id AND a.id + a.v JOIN k c ON c.id = b.v;
-- Calls with effects keep their order.
CREATE TABLE t (id serial PRIMARY KEY, n bigint UNIQUE);
INSERT INTO t (n) SELECT generate_series(1, 4) RETURNING id, currval('t_id_seq');
INSERT INTO t (n) SELECT generate_series(5, 8) RETURNING id, nextval('t_id_seq');
INSERT INTO t (n) SELECT generate_series(1, 4) ON CONFLICT (n) DO UPDATE SET id = nextval('t_id_seq') RETURNING *;
CREATE FUNCTION rows_of_t() RETURNS bigint LANGUAGE sql AS 'SELECT count(*) FROM t';
INSERT INTO t (n) SELECT 100 + rows_of_t() FROM generate_series(1, 4) RETURNING n;
CREATE FUNCTION note() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
    NEW.n := set_config('own.last', (NEW.n + lastval())::text, false);
    RETURN NEW;
END $$;
CREATE TRIGGER note BEFORE INSERT ON t FOR EACH ROW EXECUTE FUNCTION note();
INSERT INTO t (n) SELECT 1000 FROM generate_series(1, 4) RETURNING *;
INSERT INTO t SELECT -i, current_setting('own.last')::int FROM generate_series(1, 4) i RETURNING *;
CREATE FUNCTION is_known(int) RETURNS bool LANGUAGE plpgsql AS 'BEGIN RETURN EXISTS (SELECT FROM k WHERE id = $1); END';
CREATE DOMAIN known AS int CHECK (is_known(VALUE));
INSERT INTO k SELECT i, (i - 1)::known FROM generate_series(301, 305) i RETURNING v;
-- A cursor computes no row before it is fetched.
BEGIN;
SET LOCAL own.parity = 0;
DECLARE c NO SCROLL CURSOR FOR SELECT a.id, b.v FROM k a LEFT JOIN k b ON b.id = a.v WHERE a.id % 2 = current_setting('own.parity')::int ORDER BY a.id;
FETCH 3 c;
SET LOCAL own.parity = 1;
FETCH 2 c;
COMMIT;
-- Nor does a limit look for a row that may never come.
SELECT n, b.v FROM (SELECT generate_series(1, 1e15::int8) AS n) s JOIN k a ON a.id = n + 302 LEFT JOIN k b ON b.id = a.v LIMIT 3;
