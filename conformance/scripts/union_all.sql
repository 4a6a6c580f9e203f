-- A view over UNION ALL is read through its branches' indexes and constraints.
\pset format unaligned
\pset tuples_only on
SET redoubt.executor = row;
CREATE SCHEMA mail;
SET search_path = mail;
CREATE TABLE past (id int PRIMARY KEY CONSTRAINT is_past CHECK (id <= 500), n int, subject text, place point);
CREATE TABLE fresh (id int PRIMARY KEY CHECK (id > 500), n int, subject varchar(9), place point);
INSERT INTO past SELECT i, nullif(i % 50, 0), 'S' || i, point(i, 0) FROM generate_series(1, 500) i;
INSERT INTO fresh SELECT 500 + i, i % 70, 's' || i || 'x', point(i + 0.5, 0) FROM generate_series(1, 500) i;
CREATE INDEX ON past (n);
CREATE INDEX ON fresh (n);
CREATE INDEX ON past (lower(subject));
CREATE INDEX ON fresh (lower(subject));
CREATE INDEX ON past USING gist (place);
CREATE INDEX ON fresh USING gist (place);
CREATE INDEX ON past ((1000 / n));
CREATE TABLE picks AS SELECT * FROM (VALUES (3), (503), (2000)) v(id);
ANALYZE past, fresh, picks;
CREATE VIEW letters AS TABLE past UNION ALL SELECT id, n, subject::text, place FROM fresh;
CREATE VIEW nested AS SELECT id, n, lower(subject) AS topic FROM letters UNION ALL SELECT id, NULL, 'z' FROM picks;
-- Which indexes and tables a query reads.
CREATE FUNCTION reads(query text) RETURNS text LANGUAGE plpgsql AS $$
DECLARE line text; sources text[];
BEGIN
    FOR line IN EXECUTE 'EXPLAIN ' || query LOOP
        sources := sources || substring(line FROM '(?:using|Seq Scan on) (\w+)');
    END LOOP;
    RETURN array_to_string(sources, ' ');
END $$;
CREATE TABLE queries (query) AS VALUES
    ('SELECT id FROM letters WHERE id = 600'),
    ('SELECT id FROM letters ORDER BY lower(subject) DESC LIMIT 4'),
    ('SELECT id FROM letters ORDER BY place <-> point(7.1, 0) LIMIT 4'),
    ('SELECT id FROM nested ORDER BY topic LIMIT 4'),
    ('SELECT min(id), max(id) FROM letters'),
    ('SELECT max(lower(subject)) FROM letters');
SELECT reads(query) FROM queries;
TABLE queries \gexec

-- Constraints count only while they hold for all rows.
PREPARE one AS SELECT count(*) FROM letters WHERE id = 600;
EXECUTE one;
BEGIN;
ALTER TABLE past DROP CONSTRAINT is_past;
INSERT INTO past VALUES (600);
ALTER TABLE past ADD CHECK (id <= 500) NOT VALID;
EXECUTE one;
ROLLBACK;
SELECT p.id, l.id FROM picks p LEFT JOIN letters l ON l.id = p.id AND l.id > 500 ORDER BY 1;
SELECT p.id, l.id FROM picks p FULL JOIN (SELECT * FROM letters WHERE id IS NULL) l USING (id) ORDER BY 1;
SELECT min(id), max(id) FROM letters WHERE id IS NULL;
BEGIN;
CREATE EXTENSION postgres_fdw;
CREATE SERVER itself FOREIGN DATA WRAPPER postgres_fdw OPTIONS (host '127.0.0.1', port :'PORT', dbname :'DBNAME');
CREATE USER MAPPING FOR CURRENT_USER SERVER itself;
CREATE FOREIGN TABLE unchecked (n int NOT NULL) SERVER itself OPTIONS (table_name 'past');
SELECT count(*) FROM unchecked WHERE n IS NULL UNION ALL SELECT 0;
ROLLBACK;
-- A snapshot may see rows that a later constraint forbids.
CREATE TABLE drafts AS SELECT NULL::int AS n;
CREATE TABLE spam AS SELECT -1 AS n;
BEGIN ISOLATION LEVEL REPEATABLE READ;
CREATE EXTENSION dblink;
SELECT dblink_exec(format('host=127.0.0.1 port=%s dbname=%s user=postgres', :PORT, current_database()),
    'DELETE FROM mail.drafts; ALTER TABLE mail.drafts ALTER n SET NOT NULL; DELETE FROM mail.spam; ALTER TABLE mail.spam ADD CHECK (n > 0)');
SELECT count(*) FROM drafts WHERE n IS NULL UNION ALL SELECT count(*) FROM spam WHERE n < 0;
ROLLBACK;
-- Many ORs are not tried in all their combinations, and the last still rules out a branch.
SELECT string_agg(format('(id > %s OR n < %1$s)', i), ' AND ') AS ors FROM generate_series(1, 100) i \gset
SELECT count(*) FROM letters WHERE :ors;
SELECT reads('SELECT * FROM letters WHERE ' || :'ors' || ' AND id IN (600, 601)') ~ 'past';

-- From here on, branches are merged wherever they can be.
SET enable_sort = off;
SET enable_seqscan = off;
SELECT min(n), max(n), max(id), min(topic) FROM nested;
SELECT (SELECT ARRAY[min(n), max(n), max(id)] FROM letters WHERE id <= p.id) FROM picks p ORDER BY id;
SELECT min(id), max(id) FROM (SELECT id FROM past UNION ALL SELECT max(id) FROM fresh UNION ALL SELECT NULL) u;
SELECT min(id), max(id) FROM (SELECT id FROM past UNION ALL SELECT id + 0.5 FROM fresh) u;
SELECT p.id, lower(subject) FROM picks p LEFT JOIN letters USING (id) ORDER BY 2;
SELECT l FROM letters l ORDER BY lower(subject) LIMIT 2;
SELECT lower(subject), count(*) FROM letters GROUP BY 1 ORDER BY 1 LIMIT 2;
CREATE COLLATION by_number (provider = icu, locale = 'en-u-kn');
SELECT subject FROM letters ORDER BY lower(subject) COLLATE by_number LIMIT 3;
SELECT s FROM (SELECT subject FROM past UNION ALL SELECT subject COLLATE by_number FROM fresh) u(s) ORDER BY lower(s) LIMIT 3;
-- A volatile branch runs once, to its end.
CREATE SEQUENCE calls;
SELECT min(id), max(id), max(c) FROM (SELECT id, nextval('calls') c FROM past UNION ALL SELECT id, 0 FROM fresh) u;
SELECT p.id, l.n FROM picks p JOIN letters l USING (id) WHERE l.id > 500 ORDER BY lower(subject) FOR UPDATE OF p;
-- A column that no query above reads is not computed.
SELECT count(id) FROM (SELECT * FROM (SELECT id, 1 / n FROM past UNION ALL SELECT id, 1 / n FROM fresh) u) v;

-- A key is not computed for rows that a join, a barrier or a policy drops.
CREATE VIEW joined AS SELECT id, n FROM past UNION ALL SELECT id, n FROM fresh JOIN picks USING (id);
SELECT min(1000 / n), max(1000 / n) FROM (SELECT * FROM joined OFFSET 0) j;
SELECT 1000 / n FROM joined ORDER BY 1 LIMIT 1;
CREATE VIEW guarded WITH (security_barrier) AS TABLE past UNION ALL SELECT * FROM fresh WHERE n <> 0;
SELECT 1000 / n FROM guarded ORDER BY 1 LIMIT 1;
SELECT min(1000 / n), max(1000 / n) FROM guarded;
CREATE ROLE mail_reader;
GRANT USAGE ON SCHEMA mail TO mail_reader;
GRANT SELECT ON past, fresh TO mail_reader;
ALTER TABLE fresh ENABLE ROW LEVEL SECURITY;
CREATE POLICY few ON fresh USING (n BETWEEN 1 AND 60);
SET ROLE mail_reader;
SELECT min(n), max(n), min(1000 / n) FROM (SELECT n FROM past UNION ALL SELECT n FROM fresh) u;
RESET ROLE;
REVOKE SELECT ON past FROM mail_reader;
SET ROLE mail_reader;
SELECT * FROM (SELECT id FROM past UNION ALL SELECT id FROM fresh) u WHERE id = 600;
RESET ROLE;
SET client_min_messages = warning;
DROP SCHEMA mail CASCADE;
DROP ROLE mail_reader;
