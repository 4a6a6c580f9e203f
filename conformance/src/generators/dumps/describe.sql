-- Prints what a dump must preserve of a database: its rows, sort orders, objects and privileges.
SET search_path = pg_catalog;
SET jit = off;
SET TimeZone = 'UTC';
SELECT array_agg(oid) AS schemas FROM pg_namespace WHERE nspname !~ '^(pg_|information_schema$)' \gset
SELECT array_agg(oid) AS roles FROM pg_roles WHERE rolname !~ '^(pg|rds)_' AND rolname = ANY (:'role_names') \gset
\set words '''{_z,a,1-1,11,_a,ab,Z,é,de Wit,Dean}'''

-- A restore may change the order of a child's columns, and the partition of a row that is hashed by an OID.
SELECT format('SELECT %L, count(*), md5(string_agg(r, '' '' ORDER BY r COLLATE "C"))
               FROM (SELECT (SELECT string_agg(value, '','' ORDER BY key COLLATE "C") FROM json_each_text(to_json(t.*)))
                     FROM %s %s t) rows (r)',
        'rows of ' || oid::regclass, CASE relkind WHEN 'r' THEN 'ONLY' END, oid::regclass)
FROM pg_class WHERE relnamespace = ANY (:'schemas') AND relkind IN ('r', 'p') AND NOT relispartition \gexec
SELECT 'sequence', schemaname, sequencename, increment_by, last_value FROM pg_sequences WHERE schemaname !~ '^pg_';

SELECT 'order of jsonb', string_agg(w, ' ' ORDER BY to_jsonb(w)) FROM unnest(:words::text[]) w;
SELECT format('SELECT %L, string_agg(w, '' '' ORDER BY w COLLATE %s, w COLLATE "C") FROM unnest(%L::text[]) w',
        'order of ' || name, collation_oid::regcollation, :words)
FROM (SELECT 'the database', 100::oid
      UNION ALL SELECT oid::regcollation::text, oid FROM pg_collation WHERE collnamespace = ANY (:'schemas')
      UNION ALL SELECT format('%s.%I', c.oid::regclass, attname), attcollation FROM pg_class c JOIN pg_attribute ON attrelid = c.oid
      WHERE relnamespace = ANY (:'schemas') AND relkind IN ('r', 'p', 'v', 'm') AND attcollation NOT IN (0, 100) AND NOT attisdropped
) collations (name, collation_oid) \gexec

SELECT 'index', indexrelid::regclass, indisunique FROM pg_index JOIN pg_class c ON c.oid = indrelid
WHERE relnamespace = ANY (:'schemas') AND indisvalid;
SELECT 'constraints', conrelid::regclass, contypid::regtype, contype, count(*) FROM pg_constraint
WHERE connamespace = ANY (:'schemas') GROUP BY 2, 3, 4;
SELECT 'trigger', tgrelid::regclass, tgname, tgenabled FROM pg_trigger JOIN pg_class c ON c.oid = tgrelid
WHERE relnamespace = ANY (:'schemas') AND NOT tgisinternal;
SELECT 'policy', schemaname, tablename, policyname, roles, cmd FROM pg_policies WHERE schemaname !~ '^pg_';

SELECT 'role', rolname, rolsuper, rolinherit, rolcreaterole, rolcreatedb, rolcanlogin, rolbypassrls
FROM pg_roles WHERE oid = ANY (:'roles');
SELECT 'membership', m::regrole, r::regrole, pg_has_role(m, r, 'USAGE'), pg_has_role(m, r, 'MEMBER WITH ADMIN OPTION'),
    -- In PostgreSQL 15, every member may SET ROLE.
    CASE WHEN version() ~ '^PostgreSQL 15' AND version() !~ 'Redoubt' THEN true ELSE pg_has_role(m, r, 'SET') END
FROM unnest(:'roles'::oid[]) m, unnest(:'roles'::oid[]) r WHERE pg_has_role(m, r, 'MEMBER');
SELECT 'relation', oid::regclass, relowner::regrole, relrowsecurity, r::regrole, ARRAY(
    SELECT p || g FROM unnest('{SELECT,INSERT,UPDATE,DELETE,TRUNCATE,REFERENCES,TRIGGER}'::text[]) p, unnest('{""," WITH GRANT OPTION"}'::text[]) g
    WHERE has_table_privilege(r, oid, p || g) ORDER BY p || g COLLATE "C"), ARRAY(
    SELECT attname FROM pg_attribute WHERE attrelid = oid AND attacl IS NOT NULL AND NOT attisdropped
      AND has_column_privilege(r, oid, attnum, 'SELECT') ORDER BY 1)
FROM pg_class, unnest(:'roles'::oid[]) r WHERE relnamespace = ANY (:'schemas') AND relkind IN ('r', 'p', 'v', 'm', 'f');
SELECT 'function', oid::regprocedure, prosecdef, ARRAY(
    SELECT r::regrole::text FROM unnest(:'roles'::oid[]) r WHERE has_function_privilege(r, oid, 'EXECUTE') ORDER BY r::regrole::text COLLATE "C")
FROM pg_proc WHERE pronamespace = ANY (:'schemas') AND NOT EXISTS (SELECT FROM pg_depend WHERE objid = oid AND deptype = 'e');
SELECT 'schema', s::regnamespace, r::regrole, has_schema_privilege(r, s, 'USAGE'), has_schema_privilege(r, s, 'CREATE')
FROM unnest(:'schemas'::oid[]) s, unnest(:'roles'::oid[]) r;
