-- start: --postgres-version 18
-- MERGE with BY SOURCE and RETURNING, on views, and inside other statements.
\pset format unaligned
\pset null -
CREATE TABLE stock (item int PRIMARY KEY, amount int DEFAULT 7);
INSERT INTO stock VALUES (1, 10), (2, 20), (3, 30), (9, -1);
CREATE TABLE counted (item int, amount int);
INSERT INTO counted VALUES (1, 11), (4, 44);
CREATE VIEW held AS SELECT amount, item, 'x' AS tag FROM stock WHERE amount > 0 WITH CHECK OPTION;
ALTER VIEW held ALTER amount SET DEFAULT 8;
CREATE VIEW guarded WITH (security_barrier) AS SELECT item, amount, tag || item AS tag FROM held WHERE item <> 3;
CREATE VIEW summed AS SELECT item, sum(amount)::int AS amount FROM stock GROUP BY item;
CREATE FUNCTION pass() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
    new.amount := new.amount + 1000;
    RETURN CASE tg_op WHEN 'DELETE' THEN old ELSE new END;
END $$;
MERGE INTO summed USING counted ON true WHEN MATCHED THEN DELETE;
CREATE TRIGGER pass INSTEAD OF INSERT OR UPDATE OR DELETE ON summed FOR EACH ROW EXECUTE FUNCTION pass();
CREATE TABLE parts (item int, amount int) PARTITION BY RANGE (item);
CREATE TABLE low PARTITION OF parts FOR VALUES FROM (0) TO (4);
CREATE TABLE high (amount int, item int);
ALTER TABLE parts ATTACH PARTITION high DEFAULT;
INSERT INTO parts TABLE stock;
CREATE FUNCTION try(target text, source text, inserts bool) RETURNS text LANGUAGE plpgsql AS $$ DECLARE result text; BEGIN
    EXECUTE format('WITH m AS (MERGE INTO %s t USING %s ON t.item = s.item
        WHEN MATCHED THEN UPDATE SET amount = t.amount + 1
        WHEN NOT MATCHED BY SOURCE AND t.item = 2 THEN UPDATE SET item = 12
        WHEN NOT MATCHED BY SOURCE THEN DELETE %s
        RETURNING concat_ws(%L, (SELECT merge_action()), s.item, t.amount, old, new) AS line)
        SELECT string_agg(line, %L ORDER BY line COLLATE "C") FROM m', target, source,
        CASE WHEN inserts THEN 'WHEN NOT MATCHED BY TARGET THEN INSERT (item) VALUES (s.item)' END, ' ', '; ') INTO result;
    RAISE no_data_found;
EXCEPTION WHEN no_data_found THEN RETURN result;
END $$;
-- Every kind of source gives the same answer.
SELECT target, inserts, try(target, source, inserts), count(*)
FROM unnest('{stock,held,guarded,summed,parts}'::text[]) target, unnest('{t,f}'::bool[]) inserts,
    unnest(ARRAY['counted s', '(VALUES (1), (4)) s (item)', 'generate_series(1, 4, 3) s (item)', '(TABLE counted) s',
        '(SELECT 1 AS item UNION ALL SELECT 4) s', '(counted a FULL JOIN (SELECT 4 AS item) b USING (item)) s']) source
GROUP BY 1, 2, 3 ORDER BY 1, 2, 3;
SELECT try('stock', source, true) FROM unnest(ARRAY['(SELECT 1 AS item) s', '(SELECT 1 AS item WHERE false) s']) source;
BEGIN;
-- A source row of NULLs is still a row.
MERGE INTO stock t USING (SELECT NULL::int AS item) s ON t.item = 1
    WHEN MATCHED THEN DELETE WHEN NOT MATCHED BY SOURCE THEN DO NOTHING RETURNING merge_action(), *;
COPY (MERGE INTO stock USING (SELECT) s ON item = 2 WHEN MATCHED THEN DELETE RETURNING old.amount, new.amount) TO STDOUT;
DO $$ DECLARE r record; BEGIN
    MERGE INTO stock USING (SELECT) s ON item = 3 WHEN MATCHED THEN DELETE RETURNING merge_action(), item INTO STRICT r;
    RAISE NOTICE '% %', r, found;
END $$;
ROLLBACK;
CREATE FUNCTION put(k int) RETURNS text BEGIN ATOMIC
    MERGE INTO held h USING (SELECT k AS item) s ON h.item = s.item
    WHEN MATCHED AND k > 0 THEN UPDATE SET amount = h.amount - 5
    WHEN NOT MATCHED THEN INSERT (item, amount) VALUES (k, DEFAULT)
    WHEN NOT MATCHED BY SOURCE THEN DO NOTHING
    RETURNING WITH (NEW AS n) merge_action() || n.amount::text;
END;
SELECT pg_get_function_sqlbody('put'::regproc);
SELECT put(5), put(5);
\set VERBOSITY terse
SELECT put(5);
MERGE INTO held USING counted ON true WHEN MATCHED THEN UPDATE SET tag = 'y';
MERGE INTO stock USING counted c ON true WHEN NOT MATCHED BY SOURCE THEN UPDATE SET amount = c.amount;
MERGE INTO stock USING counted ON true WHEN NOT MATCHED BY SOURCE THEN INSERT DEFAULT VALUES;
MERGE INTO stock USING counted ON merge_action() = '' WHEN MATCHED THEN DELETE;
MERGE INTO stock USING counted ON true WHEN MATCHED AND stock.xmax = '0' THEN DELETE;
CREATE TRIGGER pass INSTEAD OF DELETE ON held FOR EACH ROW EXECUTE FUNCTION pass();
MERGE INTO held USING counted ON true WHEN MATCHED THEN DELETE WHEN NOT MATCHED THEN INSERT DEFAULT VALUES;
-- What is returned has to be visible.
CREATE ROLE stock_clerk;
GRANT ALL ON stock TO stock_clerk;
ALTER TABLE stock ENABLE ROW LEVEL SECURITY;
CREATE POLICY reads ON stock FOR SELECT USING (item = 1);
CREATE POLICY inserts ON stock FOR INSERT WITH CHECK (true);
CREATE POLICY deletes ON stock FOR DELETE USING (true);
SET ROLE stock_clerk;
MERGE INTO stock USING (SELECT) s ON item = 6 WHEN NOT MATCHED THEN INSERT VALUES (6) RETURNING item;
MERGE INTO stock USING (SELECT) s ON item = 6 WHEN NOT MATCHED THEN INSERT VALUES (6);
MERGE INTO stock USING (SELECT) s ON false WHEN NOT MATCHED BY SOURCE THEN DELETE RETURNING item;
RESET ROLE;
DROP OWNED BY stock_clerk;
DROP ROLE stock_clerk;
