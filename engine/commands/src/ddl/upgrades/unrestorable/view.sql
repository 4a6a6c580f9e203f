-- The view $1, whose printed query fails with the error $2. A materialized view becomes a table, which keeps its rows.
SELECT pg_describe_object(tableoid, oid, 0),
       format('its query is not valid: %s; write it anew', $2),
       CASE WHEN relkind = 'v' THEN format('DROP VIEW %s;', oid::regclass)
            WHEN NOT relispopulated THEN format('DROP MATERIALIZED VIEW %s;', oid::regclass)
            ELSE format(E'CREATE TABLE %1$s.%2$I AS TABLE %3$s;\nDROP MATERIALIZED VIEW %3$s;\n'
                        'ALTER TABLE %1$s.%2$I OWNER TO %5$s;\nALTER TABLE %1$s.%2$I RENAME TO %4$I;',
                        relnamespace::regnamespace, 'rows_of_' || oid, oid::regclass, relname, relowner::regrole) END
FROM pg_class WHERE oid = $1::oid
