-- What must be the same in an upgraded cluster and in a new one, after versions.sql.
ALTER ROLE ann RESET debug_parallel_query;
SELECT format('SELECT %L, count(*), md5(string_agg(r, %L ORDER BY r)) FROM (SELECT ROW(%s)::text r FROM %s WHERE %s) s',
              relname, '', string_agg(attname, ', ' ORDER BY attnum), c.oid::regclass,
              CASE WHEN relname = 'pg_depend' THEN 'objid < 16384' WHEN relname ~ '^sql' THEN 'true'
                   ELSE min(attname::text) FILTER (WHERE attnum = 1) || '::oid < 16384' END)
FROM pg_class c JOIN pg_attribute ON attrelid = c.oid AND attnum > 0
WHERE relkind = 'r' AND c.oid < 16384 AND relname NOT IN ('pg_statistic', 'pg_shdepend', 'pg_seclabel')
  AND attname NOT IN ('relpages', 'reltuples', 'relallvisible', 'relallfrozen', 'relfrozenxid', 'datfrozenxid')
GROUP BY c.oid, relname ORDER BY relname \gexec
SELECT relname, relacl, pg_get_viewdef(oid), pg_get_indexdef(oid) FROM pg_class WHERE relnamespace = 2200 ORDER BY 1;
SELECT relname, attname, attstattarget, attidentity, attnotnull, pg_get_expr(adbin, adrelid)
FROM pg_class c JOIN pg_attribute ON attrelid = c.oid LEFT JOIN pg_attrdef ON (adrelid, adnum) = (attrelid, attnum)
WHERE relnamespace = 2200 AND attnum > 0 AND NOT attisdropped ORDER BY 1, 2;
SELECT conrelid::regclass::text, conname, conislocal, coninhcount, conenforced, pg_get_constraintdef(oid)
FROM pg_constraint WHERE connamespace = 2200 ORDER BY 1, 2;
SELECT pg_get_functiondef('kind'::regproc), pg_get_functiondef('number'::regproc), (SELECT qual FROM pg_policies),
       (SELECT definition FROM pg_rules WHERE rulename = 'noted'), (SELECT defaclacl FROM pg_default_acl),
       (SELECT pg_get_triggerdef(oid) FROM pg_trigger), (SELECT pubgencols FROM pg_publication);
SELECT roleid::regrole::text, member::regrole::text, grantor, inherit_option, set_option FROM pg_auth_members ORDER BY 1, 2;
SELECT pg_describe_object(refclassid, refobjid, refobjsubid) FROM pg_depend WHERE objid > 16383 AND refobjid BETWEEN 12000 AND 16383
UNION SELECT pg_describe_object(classid, objid, objsubid) FROM pg_shdepend ORDER BY 1;
SELECT attname, n_distinct FROM pg_stats WHERE tablename = 't' ORDER BY 1, inherited;
INSERT INTO t (id, "system_user") VALUES (0, '{"z": null}') RETURNING *;
DELETE FROM t WHERE id = 1;
REFRESH MATERIALIZED VIEW keys;
SELECT *, kind('t'), number('bare'), 'a=>1'::hstore FROM columns NATURAL JOIN above, field, keys, log ORDER BY attnum;
SELECT tableoid::regclass, id FROM days ORDER BY id;
