-- The unrestorable definitions that the catalogs' rows reveal: each object, its problem and its repair.
WITH foreign_keys AS (
    SELECT conindid AS index,
           string_agg(format(E'ALTER TABLE %s DROP CONSTRAINT %I;\n', conrelid::regclass, conname), '') AS drops,
           string_agg(format(E'\nALTER TABLE %s ADD CONSTRAINT %I %s;', conrelid::regclass, conname, pg_get_constraintdef(oid)), '') AS adds
    FROM pg_constraint WHERE contype = 'f' AND conparentid = 0 GROUP BY 1
), partitioned_keys AS (
    SELECT i.*, x.relname, k.oid AS key, k.conname, drops, adds,
           CASE WHEN k.oid IS NULL THEN format('DROP INDEX %s;', indexrelid::regclass)
                ELSE format('ALTER TABLE %s DROP CONSTRAINT %I;', indrelid::regclass, conname) END AS removal,
           -- The partition key's columns, with their collations, on all levels, if the key has any only under another collation.
           (SELECT string_agg(DISTINCT format('%I COLLATE %s', attname, part.coll::regcollation), ', ')
            FROM pg_partition_tree(indexrelid) t JOIN pg_index own ON own.indexrelid = t.relid
                 JOIN pg_partitioned_table ON partrelid = own.indrelid,
                 unnest(partattrs::int2[], partcollation::oid[]) part (attnum, coll), pg_attribute a
            WHERE (a.attrelid, a.attnum) = (own.indrelid, part.attnum) AND part.coll <> 0
            HAVING bool_or(NOT EXISTS (
                SELECT FROM unnest(own.indkey::int2[], own.indcollation::oid[]) key (attnum, coll)
                WHERE (key.attnum, key.coll) = (part.attnum, part.coll)))) AS lacking
    FROM pg_index i JOIN pg_class x ON x.oid = indexrelid
         LEFT JOIN pg_constraint k ON conindid = indexrelid AND contype IN ('p', 'u')
         LEFT JOIN foreign_keys ON index = indexrelid
    WHERE x.relkind = 'I' AND indisunique AND NOT x.relispartition AND x.relpersistence <> 't'
), settings (object, statement, setting) AS (
    SELECT pg_describe_object(tableoid, oid, 0), format('ALTER ROUTINE %s', oid::regprocedure), unnest(proconfig) FROM pg_proc
    UNION ALL
    SELECT target, 'ALTER ' || target, unnest(setconfig)
    FROM pg_db_role_setting, (SELECT oid FROM pg_database WHERE datname = current_database()) here,
         LATERAL (SELECT CASE WHEN setrole = 0 AND setdatabase = 0 THEN 'ROLE ALL'
                              WHEN setrole = 0 THEN format('DATABASE %I', current_database())
                              WHEN setdatabase = 0 THEN format('ROLE %s', setrole::regrole)
                              ELSE format('ROLE %s IN DATABASE %I', setrole::regrole, current_database()) END) t (target)
    -- The settings for all databases are listed with the first one that allows connections.
    WHERE setdatabase = here.oid OR setdatabase = 0 AND here.oid = (SELECT min(oid) FROM pg_database WHERE datallowconn)
)
-- Each partition keeps the key that it enforced, and the table gets one that it can enforce.
SELECT format('index %s', indexrelid::regclass),
       'its collation is not that of the partition key',
       concat(drops, removal,
              (SELECT string_agg(CASE WHEN k.oid IS NULL THEN E'\n' || pg_get_indexdef(own.indexrelid) || ';'
                                      ELSE format(E'\nALTER TABLE %s ADD CONSTRAINT %I %s;', own.indrelid::regclass,
                                                  k.conname, pg_get_constraintdef(k.oid)) END, '' ORDER BY own.indexrelid)
               FROM pg_partition_tree(p.indexrelid) t JOIN pg_index own ON own.indexrelid = t.relid
                    LEFT JOIN pg_constraint k ON k.conindid = own.indexrelid AND k.contype IN ('p', 'u')
               WHERE t.isleaf),
              format(E'\nCREATE UNIQUE INDEX %I ON %s (%s)%s%s;', relname, indrelid::regclass,
                     concat_ws(', ', lacking, (
                         SELECT string_agg(name, ', ' ORDER BY number)
                         FROM generate_series(1, indnkeyatts) number, pg_get_indexdef(indexrelid, number, false) name
                         WHERE strpos(', ' || lacking, format(', %s COLLATE ', name)) = 0)),
                     CASE WHEN indnullsnotdistinct THEN ' NULLS NOT DISTINCT' END,
                     ' WHERE ' || pg_get_expr(indpred, indrelid)),
              adds)
FROM partitioned_keys p WHERE lacking IS NOT NULL
UNION ALL
SELECT format('constraint %I on table %s', conname, indrelid::regclass),
       'it was made USING INDEX on a partitioned table, so the partitions lack it',
       concat(drops, removal, format(E'\nALTER TABLE %s ADD CONSTRAINT %I %s;', indrelid::regclass, conname, pg_get_constraintdef(key)), adds)
FROM partitioned_keys p
WHERE key IS NOT NULL AND lacking IS NULL AND EXISTS (
    SELECT FROM pg_partition_tree(p.indexrelid) t
    WHERE NOT EXISTS (SELECT FROM pg_constraint WHERE conindid = t.relid AND contype IN ('p', 'u')))
UNION ALL
SELECT pg_describe_object(k.tableoid, k.oid, 0),
       'it has a whole-row reference, which a child table cannot inherit',
       format('ALTER TABLE %s DROP CONSTRAINT %I;', conrelid::regclass, conname) || (
           WITH RECURSIVE tree (oid) AS (SELECT k.conrelid UNION SELECT inhrelid FROM pg_inherits JOIN tree ON inhparent = tree.oid)
           SELECT string_agg(format(E'\nALTER TABLE %s ADD CONSTRAINT %I CHECK (%s) NO INHERIT%s;', own.conrelid::regclass, own.conname,
                                    pg_get_expr(own.conbin, own.conrelid), CASE WHEN NOT own.convalidated THEN ' NOT VALID' END),
                             '' ORDER BY own.oid)
           FROM tree JOIN pg_class c USING (oid) JOIN pg_constraint own ON own.conrelid = c.oid AND own.conname = k.conname
           WHERE c.relkind <> 'p')
FROM pg_constraint k
-- In a stored tree, a whole-row reference is a Var without a column number.
WHERE contype = 'c' AND strpos(conbin, 'Var(var:(type_oid:') > 0 AND coninhcount = 0 AND NOT connoinherit
      AND EXISTS (SELECT FROM pg_inherits WHERE inhparent = conrelid)
UNION ALL
SELECT pg_describe_object(tableoid, oid, 0),
       'a row trigger of a child table cannot have transition tables; '
       || CASE WHEN reads_row THEN 'move its condition into its function, and make it fire once for each statement'
               ELSE 'the repair makes it fire once for each statement' END,
       CASE WHEN NOT reads_row THEN
           format(E'DROP TRIGGER %I ON %s;\n%s;', tgname, tgrelid::regclass,
                  regexp_replace(pg_get_triggerdef(oid), ' FOR EACH ROW (?=WHEN \(|EXECUTE FUNCTION )', ' FOR EACH STATEMENT '))
           || CASE WHEN tgenabled = 'O' THEN ''
                   ELSE format(E'\nALTER TABLE %s %s TRIGGER %I;', tgrelid::regclass,
                               CASE tgenabled WHEN 'D' THEN 'DISABLE' WHEN 'R' THEN 'ENABLE REPLICA' ELSE 'ENABLE ALWAYS' END, tgname) END
       END
-- In a stored tree, OLD and NEW are parameters. The condition of a statement trigger cannot read them.
FROM pg_trigger, LATERAL (SELECT coalesce(strpos(tgqual, 'Param(') > 0, false)) condition (reads_row)
WHERE tgtype & 1 = 1 AND coalesce(tgoldtable, tgnewtable) IS NOT NULL AND tgrelid IN (SELECT inhrelid FROM pg_inherits)
UNION ALL
SELECT pg_describe_object(c.tableoid, c.oid, 0),
       'it calls a function that creates a temporary object, which a refresh may not do; the repair makes it a table',
       format(E'CREATE TABLE %1$s.%2$I AS TABLE %3$s;\nDROP MATERIALIZED VIEW %3$s;\n'
              'ALTER TABLE %1$s.%2$I OWNER TO %5$s;\nALTER TABLE %1$s.%2$I RENAME TO %4$I;',
              relnamespace::regnamespace, 'rows_of_' || c.oid, c.oid::regclass, relname, relowner::regrole)
FROM pg_class c
WHERE relkind = 'm' AND relispopulated AND EXISTS (
    SELECT FROM pg_rewrite r JOIN pg_depend ON (classid, objid) = (r.tableoid, r.oid) JOIN pg_proc p ON (refclassid, refobjid) = (p.tableoid, p.oid)
    WHERE ev_class = c.oid AND prosrc ~* '\mcreate\s+(or\s+replace\s+)?((local|global)\s+)?temp(orary)?\M')
UNION ALL
SELECT object,
       format('the name of its setting "%s" does not consist of identifiers', name),
       format('%s RESET %I;', statement, name)
FROM settings, split_part(setting, '=', 1) name
WHERE name !~ '^([A-Za-z_]|[^[:ascii:]])([A-Za-z0-9_$]|[^[:ascii:]])*(\.([A-Za-z_]|[^[:ascii:]])([A-Za-z0-9_$]|[^[:ascii:]])*)*$'
