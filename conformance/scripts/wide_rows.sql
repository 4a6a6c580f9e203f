-- Short values leave a row that would not fit a page otherwise.
CREATE FUNCTION create_wide(name text, columns int, type text, value text) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    EXECUTE (SELECT format('CREATE TABLE %s (id int PRIMARY KEY, %s)', name,
                           string_agg(format('c%s %s DEFAULT ' || value, n, type, n), ', '))
             FROM generate_series(1, columns) n);
    EXECUTE format('INSERT INTO %s (id) SELECT generate_series(1, 5)', name);
END $$;
SELECT create_wide('texts', 150, 'text', 'left(repeat(md5(%L), 2), 60)');
SELECT create_wide('many_texts', 400, 'text', 'md5(%L)');
SELECT create_wide('numbers', 250, 'numeric', '%s / 7e0 + 1e70 / 3');
SELECT create_wide('arrays', 200, 'int[]', 'array_fill(%s + 100000000, ''{9}'')');
SELECT create_wide('documents', 200, 'jsonb', 'jsonb_build_array(md5(%L), true)');
SELECT create_wide('uuids', 500, 'uuid', 'md5(%L)::uuid');
SELECT create_wide('intervals', 500, 'interval', '%s * interval ''1 mon 1 day 1 s''');
SELECT md5(string_agg(t::text, '' ORDER BY id)) FROM texts t;
SELECT md5(string_agg(t::text, '' ORDER BY id)) FROM many_texts t;
SELECT md5(string_agg(t::text, '' ORDER BY id)) FROM numbers t;
SELECT md5(string_agg(t::text, '' ORDER BY id)) FROM arrays t;
SELECT md5(string_agg(t::text, '' ORDER BY id)) FROM documents t;
SELECT md5(string_agg(t::text, '' ORDER BY id)) FROM uuids t;
SELECT md5(string_agg(t::text, '' ORDER BY id)) FROM intervals t;
-- They are filtered, joined, sorted and indexed like other values.
SELECT count(*) FROM uuids WHERE c1 = md5('1')::uuid AND c500 = md5('500')::uuid;
SELECT a.c1, count(*) FROM uuids a JOIN uuids b USING (c2) GROUP BY 1;
SELECT c1, c2 FROM intervals ORDER BY id DESC LIMIT 1;
SELECT sum(c1), max(c250) FROM numbers WHERE c2 > 0;
CREATE INDEX ON texts (c1);
CREATE INDEX ON uuids (c1);
-- Updates keep the values that they do not change, and rewrites copy them.
UPDATE texts SET c1 = reverse(c1), c150 = NULL WHERE id < 3;
UPDATE uuids SET c1 = c2, c2 = c1 WHERE id < 3;
INSERT INTO uuids (id) VALUES (5) ON CONFLICT (id) DO UPDATE SET c3 = excluded.c4;
DELETE FROM texts WHERE id = 5;
VACUUM texts, uuids;
SELECT md5(string_agg(t::text, '' ORDER BY id)) FROM texts t;
VACUUM FULL texts;
ALTER TABLE uuids ALTER id TYPE bigint;
SET enable_seqscan = off;
SELECT count(*) FROM uuids WHERE c1 = md5('2')::uuid;
SELECT md5(string_agg(t::text, '' ORDER BY id)) FROM texts t;
SELECT md5(string_agg(t::text, '' ORDER BY id)) FROM uuids t;
\set VERBOSITY sqlstate
SELECT create_wide('too_wide', 1000, 'text', 'md5(%L)');
